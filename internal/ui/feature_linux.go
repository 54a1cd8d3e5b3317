package ui

import (
	"context"
	"net"

	"github.com/spf13/pflag"

	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
)

// Agent registers the settings and the listener of the web UI.
func (Feature) Agent() node.Hooks {
	a := new(agent)
	return node.Hooks{
		Settings: a.addSettings,
		Check:    a.checkSettings,
		Steps:    node.Steps{Fill: a.fill, Serve: a.serve},
		Recorder: node.Steps{Fill: a.fill, Serve: a.serve},
	}
}

// agent has the settings of the page. On the loopback address it uses HTTP, on all others HTTPS. Without files, its
// certificate is the node's own, about which browsers warn.
type agent struct{ address, certFile, keyFile string }

func (a *agent) addSettings(l *setting.List, _ *node.Config) {
	l.AtEndOf(setting.Access)
	l.Add(&a.address, "ui-serve-addr", "", "address and port where this node serves the web UI, such as 192.0.2.1:12000 (empty: nowhere)").
		Recorder()
	l.Add(&a.certFile, "ui-tls-cert-file", "", "PEM file with the TLS certificate of the web UI, "+
		"read again when it changes (default the node's own, for which browsers show a warning)").
		Recorder().File("pem", "crt")
	l.Add(&a.keyFile, "ui-tls-key-file", "", "PEM file with the private key of --ui-tls-cert-file").Recorder().File("pem", "key")

	l.Under(setting.Flows)
	l.Value("hubble.ui.enabled", "false", "each node serves the web UI on its own IP, to those who have a URL from `varve ui link`")
	l.Value("hubble.ui.port", "12000", "").Schema(setting.IsPort).Needs("hubble.ui.enabled=true")
	l.Value("hubble.ui.tls.secretName", `""`, `a Secret of the type kubernetes.io/tls; "": the node's own certificate`).
		Needs("hubble.ui.enabled=true")
}

func (a *agent) fill(c *node.Config, flags *pflag.FlagSet) error {
	c.Listens("ui-serve-addr", a.address)
	return setting.CheckRereadable(flags, "ui-tls-cert-file", "ui-tls-key-file")
}

func (a *agent) checkSettings(_ *node.Config, p *setting.Problems) {
	if *a == (agent{}) {
		return
	}
	host, port, err := net.SplitHostPort(a.address)
	p.Refuse(err != nil || host == "" || port == "",
		"ui-serve-addr: %q; give an address of this node and a port such as 192.0.2.1:12000", a.address)
	p.Refuse((a.certFile == "") != (a.keyFile == ""), "ui-tls-cert-file, ui-tls-key-file: give both or none")
}

func (a *agent) serve(ctx context.Context, n *node.Agent) error {
	if a.address == "" {
		return nil
	}
	p, err := OpenWeb(ctx, WebConfig{
		Address:  a.address,
		Listen:   n.Listen,
		CertFile: a.certFile,
		KeyFile:  a.keyFile,
		Own:      n.Credentials.Server().GetCertificate,
		Logger:   n.Logger,
	})
	if err != nil {
		return err
	}
	n.Components.Add(p)
	n.API.Page = p.Link
	n.CredentialFiles = append(n.CredentialFiles, p.CredentialsErr)
	return nil
}
