package matrix

import (
	"fmt"
	"strings"
)

// This file has the policies of a conversation. Each end allows the name mine, and one that the other end refuses.
// So a test can tell that each end applies its own rules.

// Paths of requests that only one end allows.
const (
	clientsPath = "only-the-client"
	serversPath = "only-the-server"
)

func (c combination) hasDNSRule() bool { return c.has(dnsAtClient, dnsAtBoth) }

func (c combination) hasClientHTTPRule() bool { return c.has(httpAtClient, httpAtBoth) }

func (c combination) hasServerHTTPRule() bool { return c.has(httpAtServer, httpAtBoth) }

// applyRules applies the policies of the client, of the server and of the nodes, until the trial ends.
func (x *conversation) applyRules() {
	if x.hasDNSRule() || x.hasClientHTTPRule() {
		x.applyToContainer(x.w.clients[x.clientNode()], "egress: "+x.clientRules())
	}
	var sections []string
	if x.hasServerHTTPRule() {
		sections = append(sections, "ingress: "+x.serverRules())
	}
	if x.has(dnsAtBoth) {
		sections = append(sections, fmt.Sprintf("egress: [{toEndpoints: [{}], %s}]", portRule(x.dnsPort, x.protocol(), allowName)))
	}
	if len(sections) > 0 {
		x.applyToContainer(x.w.server, strings.Join(sections, ", "))
	}
	if x.has(hasHostPolicy) {
		const text = `{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: nodes},
			spec: {nodeSelector: {}, %s}}`
		x.applyManifest(x.w.here, fmt.Sprintf(text, x.nodeRules()))
	}
}

func (x *conversation) applyToContainer(c *container, sections string) {
	const text = `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: %s},
		spec: {endpointSelector: {matchLabels: {app: %[1]s}}, %s}}`
	x.applyManifest(x.w.here, fmt.Sprintf(text, c.name, sections))
}

const allowName = "dns: [{matchName: " + mine + "}]"

func allowPaths(own string) string { return fmt.Sprintf("http: [{path: /%s}, {path: /%s}]", mine, own) }

// portRule returns the field toPorts. rules may be empty.
func portRule(port uint16, protocol value, rules string) string {
	if rules != "" {
		rules = fmt.Sprintf(", rules: {%s}", rules)
	}
	return fmt.Sprintf(`toPorts: [{ports: [{port: "%d", protocol: %s}]%s}]`, port, strings.ToUpper(string(protocol)), rules)
}

// bothPorts returns the rules for the DNS port and the HTTP port of a peer.
func (x *conversation) bothPorts(selector string, dnsPort, httpPort uint16, dnsRules, httpRules string) string {
	return fmt.Sprintf("{%s, %s}, {%[1]s, %[3]s}", selector, portRule(dnsPort, x.protocol(), dnsRules), portRule(httpPort, tcp, httpRules))
}

func (x *conversation) clientRules() string {
	var names, paths string
	if x.hasDNSRule() {
		names = allowName
	}
	if x.hasClientHTTPRule() {
		paths = allowPaths(clientsPath)
	}
	if !x.has(hostPort) {
		server, _ := x.serverPeer(x.clientNode())
		return "[" + x.bothPorts(server.selector("to"), x.dnsPort, x.httpPort, names, paths) + "]"
	}
	node := x.nodePeer(x.w.here, x.clientNode()).selector("to")
	rules := x.bothPorts(node, x.target(x.dnsPort).Port(), x.target(x.httpPort).Port(), names, paths)
	if x.has(containerHere) { // the node evaluates the client again after its firewall (docs/networking/source-identity.md)
		rules += ", " + x.bothPorts(x.containerPeer(x.w.server).selector("to"), x.dnsPort, x.httpPort, "", "")
	}
	return "[" + rules + "]"
}

func (x *conversation) serverRules() string {
	return "[" + x.bothPorts(x.clientPeer(x.w.here).selector("from"), x.dnsPort, x.httpPort, "", allowPaths(serversPath)) + "]"
}

// nodeRules allows only the ports of the node that the client uses, and the other plugin's tunnel.
func (x *conversation) nodeRules() string {
	in, out := "{}", "{}"
	if x.w.profile.pluginTunnel {
		frames := portRule(pluginTunnelPort, udp, "")
		in, out = "{fromEntities: [remote-node], "+frames+"}", "{toEntities: [remote-node], "+frames+"}"
	}
	if x.has(hostPort, nodeAddress) {
		client := x.clientPeer(x.w.here).selector("from")
		in += ", " + x.bothPorts(client, x.target(x.dnsPort).Port(), x.target(x.httpPort).Port(), "", "")
	}
	return fmt.Sprintf("ingress: [%s], egress: [%s]", in, out)
}
