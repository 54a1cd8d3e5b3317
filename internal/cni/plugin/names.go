package plugin

import (
	"crypto/sha256"
	"fmt"
	"strings"
)

// Longest names in the log, in bytes.
const (
	maxName      = 253
	maxNamespace = 63
)

func isOdd(r rune) bool {
	isLetter, isDigit := 'a' <= r && r <= 'z', '0' <= r && r <= '9'
	return !isLetter && !isDigit && r != '-'
}

// validName tells whether an endpoint can have this name: a subdomain as in Kubernetes.
func validName(name string) bool {
	for part := range strings.SplitSeq(name, ".") {
		if part == "" || strings.ContainsFunc(part, isOdd) || strings.Trim(part, "-") != part {
			return false
		}
	}
	return len(name) <= maxName
}

// standIn returns a valid name for any text that begins with a letter or a digit. A hash keeps texts apart that
// have the same readable part.
func standIn(text string) string {
	readable := strings.Join(strings.FieldsFunc(strings.ToLower(text), isOdd), "-")
	return fmt.Sprintf("%.40s-%.8x", readable, sha256.Sum256([]byte(text)))
}

// attachmentOf returns what identifies a container's interface for the agent. CNI has no limit for the length of
// a network's name and a container's id, but the log has.
func attachmentOf(network, containerID, ifName string) attachment {
	return attachment{Network: shorten(network), ContainerID: shorten(containerID), Interface: ifName}
}

func shorten(text string) string {
	if len(text) > maxName {
		return standIn(text)
	}
	return text
}

// endpoint returns the name of the endpoint for the container's interface. It is the pod's name, or the
// container's id if the runtime gives no valid name. For a second interface, the interface's name is added.
func (c *call) endpoint() (namespace, name string) {
	namespace, name = c.args["K8S_POD_NAMESPACE"], c.args["K8S_POD_NAME"]
	if !validName(namespace) || len(namespace) > maxNamespace || strings.Contains(namespace, ".") {
		namespace = "" // podman gives the container's name here
	}
	if !validName(name) {
		name = c.cmd.ContainerID
	}
	if c.cmd.IfName != "eth0" {
		name += "." + c.cmd.IfName
	}
	if lower := strings.ToLower(name); validName(lower) {
		return namespace, lower
	}
	return namespace, standIn(name)
}
