//go:build linux

package doctor

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/vishvananda/netlink"
)

// boundSocket is a listening TCP socket, or any UDP socket.
type boundSocket struct {
	addr  netip.Addr
	inode string
}

// sockets returns the sockets on a port. protocol is "tcp" or "udp".
func sockets(protocol string, port uint16) []boundSocket {
	if protocol == "tcp" {
		if found, ok := listeners(port); ok {
			return found
		}
	}
	return socketsInProc(protocol, port)
}

func socketsInProc(protocol string, port uint16) (found []boundSocket) {
	for _, family := range []string{"", "6"} {
		file, err := os.Open("/proc/thread-self/net/" + protocol + family)
		if err != nil {
			continue // a kernel without IPv6
		}
		found = append(found, parseSockets(file, protocol, port)...)
		file.Close()
	}
	return found
}

// parseSockets returns the sockets on a port from one of the kernel's tables.
func parseSockets(table io.Reader, protocol string, port uint16) (found []boundSocket) {
	lines := bufio.NewScanner(table)
	for lines.Scan(); lines.Scan(); { // the first line is the header
		// NUMBER ADDRESS:PORT PEER STATE QUEUES TIMER RETRIES UID TIMEOUT INODE
		fields := strings.Fields(lines.Text())
		if len(fields) < 10 || (protocol == "tcp" && fields[3] != "0A") {
			break // the kernel lists the listeners first
		}
		if address, ok := strings.CutSuffix(fields[1], fmt.Sprintf(":%04X", port)); ok {
			var b []byte
			for word := range slices.Chunk([]byte(address), 8) {
				n, _ := strconv.ParseUint(string(word), 16, 32) // the kernel has written it
				b = binary.NativeEndian.AppendUint32(b, uint32(n))
			}
			addr, _ := netip.AddrFromSlice(b)
			found = append(found, boundSocket{addr.Unmap(), fields[9]})
		}
	}
	return found
}

// Listens reports whether a process listens on a TCP port.
func Listens(port uint16) bool { return len(sockets("tcp", port)) > 0 }

// holder returns the number of a process that has the socket open, or "". pid is a pattern of the processes to search.
func (s boundSocket) holder(pid string) string {
	files, _ := filepath.Glob("/proc/" + pid + "/fd/*") // the pattern is valid
	for _, file := range files {
		if to, _ := os.Readlink(file); to == "socket:["+s.inode+"]" { // the file may be closed by now
			return strings.Split(file, "/")[2]
		}
	}
	return ""
}

func (s boundSocket) holderName() string {
	pid := s.holder("[0-9]*")
	name, err := os.ReadFile("/proc/" + pid + "/comm")
	if err != nil {
		return "another program"
	}
	return fmt.Sprintf("%s (pid %s)", strings.TrimSpace(string(name)), pid)
}

// splitAddress splits "[HOST]:PORT". host is invalid unless HOST is one address.
func splitAddress(address string) (host netip.Addr, port uint16) {
	hostText, portText, _ := net.SplitHostPort(address) // empty if the listener is off
	number, _ := strconv.ParseUint(portText, 10, 16)    // then 0
	host, _ = netip.ParseAddr(hostText)                 // zero for a name
	if host.IsUnspecified() {
		host = netip.Addr{}
	}
	return host, uint16(number)
}

// rival returns a socket that keeps the agent from listening on an address.
func (c Config) rival(address string) (boundSocket, bool) {
	host, port := splitAddress(address)
	all := slices.DeleteFunc(sockets("tcp", port), func(s boundSocket) bool {
		return host.IsValid() && !s.addr.IsUnspecified() && s.addr != host
	})
	if len(all) == 0 {
		return boundSocket{}, false
	}
	if c.Running {
		agent := strconv.Itoa(c.AgentPID)
		_, err := os.ReadDir("/proc/" + agent + "/fd")
		if err != nil || slices.ContainsFunc(all, func(s boundSocket) bool { return s.holder(agent) != "" }) {
			return boundSocket{}, false // it is the agent's own, or may be
		}
	}
	return all[0], true
}

func (c Config) checkPorts() (found []Finding, err error) {
	addresses := map[string]string{"cluster-address": c.ClusterAddress}
	maps.Copy(addresses, c.Listeners)
	for _, setting := range slices.Sorted(maps.Keys(addresses)) {
		s, taken := c.rival(addresses[setting])
		if !taken {
			continue
		}
		f := Finding{
			Severity: Fault, Problem: fmt.Sprintf("%s listens on %s", s.holderName(), addresses[setting]), Breaks: noStart,
			Remedy: "stop that program, or choose another port with --" + setting,
		}
		if setting == "cluster-address" && c.OptionalPort && !c.Peers {
			f.Severity, f.Breaks = Warning, "no other machine can join"
		}
		found = append(found, f)
	}
	tunnel, err := c.checkTunnelPort()
	return append(found, tunnel...), err
}

func (c Config) checkTunnelPort() ([]Finding, error) {
	links, err := list(func(h *netlink.Handle) ([]netlink.Link, error) { return h.LinkList() })
	if err != nil {
		return nil, err
	}
	taken := map[int]bool{}
	var rival *netlink.Vxlan
	for _, l := range links {
		v, ok := l.(*netlink.Vxlan)
		if !ok {
			continue
		}
		taken[v.Port] = true
		if v.Port == int(c.TunnelPort) && (v.FlowBased || v.Flags&net.FlagUp != 0) {
			rival = v
		}
	}
	f := Finding{Severity: faultIf(c.Peers), Breaks: "there is no tunnel to other nodes"}
	if rival == nil {
		all := sockets("udp", c.TunnelPort)
		if len(all) == 0 {
			return nil, nil
		}
		f.Problem = fmt.Sprintf("%s uses UDP port %d", all[0].holderName(), c.TunnelPort)
		f.Remedy = "stop that program, or give all nodes another --tunnel-port"
		return []Finding{f}, nil
	}
	if isOurDevice(rival.Name) {
		return nil, nil
	}
	// A single node of Kubernetes gets others, and the port is hard to change once they run.
	f.refuses = c.Kubernetes && c.FirstStart && !c.Running && !slices.ContainsFunc(links, func(l netlink.Link) bool {
		return isOurDevice(l.Attrs().Name)
	})
	if f.refuses {
		f.Severity, f.Breaks = Fault, noStart
	}
	free := c.TunnelPort
	for taken[int(free)] || len(sockets("udp", free)) > 0 {
		free++
	}
	f.Problem = fmt.Sprintf("the VXLAN device %s of another network uses UDP port %d", rival.Name, c.TunnelPort)
	f.Remedy = fmt.Sprintf("give all nodes --tunnel-port=%d (Helm: tunnelPort=%[1]d), or if that network is gone, run `ip link delete %s`",
		free, rival.Name)
	return []Finding{f}, nil
}
