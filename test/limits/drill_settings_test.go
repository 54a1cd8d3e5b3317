package limits

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	natsserver "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// eachSource stops the agent, starts it with a setting, and calls check. It does so for a flag, a variable and the file.
func (d drill) eachSource(name, value string, more []string, check func(source string)) {
	d.Helper()
	for _, source := range []string{"a flag", "a variable", "the file"} {
		flags := append([]string{"--dns-proxy=off", "--bpf-lb-sock=false"}, more...)
		d.Env, d.Settings = nil, testcluster.BusyMachine
		switch source {
		case "a flag":
			flags = append(flags, "--"+name+"="+value)
		case "a variable":
			d.Env = []string{"VARVE_" + strings.ToUpper(strings.ReplaceAll(name, "-", "_")) + "=" + value}
		case "the file":
			d.Settings += fmt.Sprintf("%s: %q\n", name, value)
		}
		d.m.Agent.Stop()
		d.Must(d.m.Start(flags...))
		check(name + " in " + source)
	}
}

// wantNoStart checks that the agent ends by itself, and that its short output matches a pattern.
func (d drill) wantNoStart(name, pattern string) {
	d.Helper()
	began := time.Now()
	select {
	case <-d.m.Agent.Ended:
	case <-time.After(maxStepTime):
		d.Fatalf("%s: the agent runs", name)
	}
	out := d.m.Agent.Log()
	d.Logf("%s: %.1f s", name, time.Since(began).Seconds())
	if d.m.Agent.Cmd.ProcessState.Success() || !regexp.MustCompile(pattern).MatchString(out) || len(out) > 1000 {
		d.Errorf("%s: the agent prints %d bytes: %.1000s; want a short error with %q", name, len(out), out, pattern)
	}
}

func TestDrillOfNodeLabels(t *testing.T) {
	d := newDrill(t)
	d.eachSource("node-labels", numbered(256, "k%d=v"), nil, func(source string) {
		d.wantAccepted(source+" at the limit", func(ctx context.Context) error {
			_, err := d.m.Ready(ctx)
			return err
		})
		d.Prints(d.m, "node list -o json", `"k255"`)
	})
	d.eachSource("node-labels", numbered(10_000, "k%d=v"), nil, func(source string) {
		d.wantNoStart(source+" far above", `node-labels: .*\b256\b`)
	})
}

// The kernels of the tests may lack IPsec. So a second wrong setting ends the agent; it names all wrong settings.
func TestDrillOfExemptPorts(t *testing.T) {
	d := newDrill(t)
	flags := []string{"--enable-ipsec", "--ipsec-key-source=certificates", "--encrypt-node", "--mtu=1"}
	d.eachSource("encrypt-node-exempt-ports", numbered(8, "1%d"), flags, func(source string) {
		d.wantNoStart(source+" at the limit", "mtu: 1;")
		if out := d.m.Agent.Log(); strings.Contains(out, "exempt-ports") {
			t.Errorf("%s at the limit: %s", source, out)
		}
	})
	d.eachSource("encrypt-node-exempt-ports", numbered(10_000, "1%d"), flags, func(source string) {
		d.wantNoStart(source+" far above", "encrypt-node-exempt-ports: 10000 ports; give at most 8")
	})
}

func TestDrillOfJetStreamSubjects(t *testing.T) {
	d := newDrill(t)
	server, err := natsserver.NewServer(&natsserver.Options{
		Host: "127.0.0.1", Port: 4222, JetStream: true, StoreDir: t.TempDir(), NoLog: true, NoSigs: true,
	})
	d.Must(err)
	d.Must(d.m.NS.Do(func() error { server.Start(); return nil })) // it listens before it returns
	t.Cleanup(server.WaitForShutdown)
	t.Cleanup(server.Shutdown)
	conn, err := nats.Connect("", nats.InProcessServer(server), nats.Timeout(maxStepTime))
	d.Must(err)
	defer conn.Close()
	js, err := jetstream.New(conn, jetstream.WithDefaultTimeout(maxStepTime))
	d.Must(err)
	subject := strings.Repeat("s", 200)
	config := jetstream.StreamConfig{Name: "LOG", Subjects: []string{subject + ".>"}, AllowAtomicPublish: true}
	stream, err := js.CreateStream(t.Context(), config)
	d.Must(err)

	flags := []string{"--jetstream=nats://127.0.0.1:4222"}
	notes := 0
	d.eachSource("jetstream-subject", subject, flags, func(source string) {
		d.Ready(d.m)
		notes++
		name := fmt.Sprint("start-", notes)
		d.VarveLine(d.m, "log append note --json 1 --stream "+name)
		d.wantAccepted(source+" at the limit", func(ctx context.Context) error {
			return testwait.Poll(ctx, func(ctx context.Context) error {
				last, err := stream.GetLastMsgForSubject(ctx, subject+".note")
				if err == nil && !strings.Contains(string(last.Data), name) {
					return errors.New("the stream has an older note")
				}
				return err
			})
		})
	})
	d.eachSource("jetstream-subject", strings.Repeat("s", 100_000), flags, func(source string) {
		d.wantNoStart(source+" far above", `jetstream-subject: .*\b200\b`)
	})
}
