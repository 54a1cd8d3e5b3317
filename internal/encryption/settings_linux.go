package encryption

import (
	"errors"
	"strings"

	"github.com/spf13/pflag"

	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
)

// defaultKeyFile is where Kubernetes mounts the Secret with the IPsec keys.
const defaultKeyFile = "/etc/ipsec/keys"

const withEncryption = ".Values.encryption.enabled"

// The values of --ipsec-key-source.
const (
	keysFromFile         = "file"
	keysFromCertificates = "certificates"
	keysFromBoth         = "both"
)

func (a *agent) addSettings(l *setting.List, _ *node.Config) {
	l.Under(setting.Encryption)
	l.Group("encryption", "IPsec for packets from pods to other nodes; see docs/networking/ipsec.md")
	l.Add(&a.ipsec, "enable-ipsec", false,
		"encrypt containers' packets to other nodes with the kernel's IPsec; they then use the tunnel, even with --routing-mode native").
		Helm("encryption.enabled").Comment("encrypt with the kernel's IPsec")
	l.Value("encryption.type", "ipsec", "the only one").Schema("enum: [ipsec]")
	l.Group("encryption.ipsec", "").Wants("encryption.enabled=true")
	l.Choice(&a.keySource, "ipsec-key-source", keysFromFile, "with --enable-ipsec: file (--ipsec-key-file), certificates (of the nodes; "+
		"no file is needed), or both (the file only for nodes without certificates)", keysFromFile, keysFromCertificates, keysFromBoth).
		Helm("encryption.ipsec.keySource").
		Comment("file: the Secret of secretName; certificates: those of the nodes, so no Secret is needed; " +
			"both: certificates, and the Secret for nodes without").
		When(withEncryption).Needs("encryption.enabled=true")
	l.Add(&a.encryption.KeyFile, "ipsec-key-file", defaultKeyFile, "file with the IPsec keys that all nodes share, "+
		"read again when it changes; a line is ID rfc4106(gcm(aes)) KEY 128, the last one is preferred").
		File()
	l.Value("encryption.ipsec.secretName", "varve-ipsec-keys", "Cilium's cilium-ipsec-keys has the same format")
	l.Value("encryption.ipsec.keyFile", "keys", "")
	l.Add(&a.encryption.Strict, "enable-encryption-strict-mode", false,
		"with --enable-ipsec: drop packets to and from nodes that do not encrypt yet").
		Helm("encryption.strictMode.enabled").When(withEncryption).Needs("encryption.enabled=true")
	l.Add(&a.encryption.Nodes, "encrypt-node", false,
		"with --enable-ipsec: also encrypt the nodes' own packets, not only those of their containers").
		Helm("encryption.nodeEncryption").When(withEncryption).Needs("encryption.enabled=true")
	l.Add(&a.exempt, "encrypt-node-exempt-ports", nil, "with --encrypt-node: port of this node that stays in clear text, "+
		"because machines need it before their agent runs, repeatable: 22, 53/udp").
		Helm("encryption.nodeEncryptionExemptPorts").
		Comment("further ports that stay in clear text, because a node needs them before its agent runs, such as [22, 53/udp]").
		Schema(`maxItems: 8, items: {type: [integer, string], minimum: 1, maximum: 65535, pattern: "^[0-9]+(/(tcp|udp|TCP|UDP))?$"}`).
		Needs("encryption.nodeEncryption=true")
}

func (a *agent) fill(c *node.Config, flags *pflag.FlagSet) error {
	if err := setting.CheckRereadable(flags, "ipsec-key-file"); err != nil {
		return err
	}
	e := a.encryption
	e.Certificates, e.ExemptPorts = a.keySource != keysFromFile, strings.Join(a.exempt, ",")
	if a.keySource == keysFromCertificates {
		e.KeyFile = ""
	}
	switch {
	case len(a.exempt) > 0 && !e.Nodes:
		return errors.New("encrypt-node-exempt-ports: needs --encrypt-node")
	case a.ipsec:
		c.Encryption = &e
	case e.Strict || e.Nodes:
		return errors.New("enable-encryption-strict-mode, encrypt-node: need --enable-ipsec")
	case e.Certificates:
		return errors.New("ipsec-key-source: needs --enable-ipsec")
	}
	return nil
}

// exemptPortsSetting returns the entries of [node.Encryption.ExemptPorts].
func exemptPortsSetting(e *node.Encryption) []string {
	return strings.FieldsFunc(e.ExemptPorts, func(r rune) bool { return r == ',' })
}

// checkSettings also refuses settings with which another network carries containers' packets between nodes.
func checkSettings(c *node.Config, p *setting.Problems) {
	e := c.Encryption
	if e == nil {
		return
	}
	_, _, err := ParsePorts(exemptPortsSetting(e))
	p.Add(err)
	if e.KeyFile != "" || !e.Certificates {
		_, err := ReadKeys(e.KeyFile)
		p.Add(err)
	}
	const clearText = "enable-ipsec: not with %s: the other network would carry the containers' packets in clear text; " +
		"let varve connect them, or leave out enable-ipsec and use that network's encryption"
	p.Refuse(c.CNI.Chained(), clearText, "cni-chaining-mode")
	p.Refuse(c.AdoptBehind != "", clearText, "flannel-master-device")
	p.Refuse(c.ManageExisting && c.Orchestrator != nil, clearText, "manage-existing-containers")
}
