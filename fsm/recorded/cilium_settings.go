package recorded

import (
	"regexp"
	"strconv"
)

// ciliumImage matches the agent's image with its version.
var ciliumImage = regexp.MustCompile(`cilium:v?1\.(\d{1,4})(?:\.(\d{1,4}))?`)

// ReadCiliumVersion sets Minor and Patch, if a text has an image of Cilium with a version.
func (d *CNIProfile) ReadCiliumVersion(images string) {
	m := ciliumImage.FindStringSubmatch(images)
	if m == nil {
		return
	}
	d.Minor, _ = strconv.Atoi(m[1]) // it has only digits
	d.Patch, _ = strconv.Atoi(m[2]) // 0 if it is missing
}

// ReadCiliumTunnel sets RoutesNatively and TunnelPort from Cilium's settings, each of which may be empty.
func (d *CNIProfile) ReadCiliumTunnel(routingMode, protocol, port string) {
	const genevePort = 6081
	number, _ := strconv.ParseUint(port, 10, 16) // 0 is the default
	d.RoutesNatively, d.TunnelPort = routingMode == "native", uint16(number)
	if number == 0 && protocol == "geneve" {
		d.TunnelPort = genevePort
	}
}
