package bpf

import (
	"crypto/sha256"
	"fmt"
	"net/netip"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
)

// kindsOf runs a command in a's pod, and returns the kinds that the programs have given it, sorted. No agent helps.
func (n *fastNode) kindsOf(t *testing.T, name string, args ...string) (kinds []abi.ProgramKind) {
	t.Helper()
	if out, err := n.pods[0].Output(t.Context(), name, args...); err != nil {
		t.Fatalf("%s: %v: %s", name, err, out)
	}
	for _, key := range keys[abi.ProgramKey](n.testbed, n.s.Programs()) {
		var value abi.ProgramValue
		if err := n.s.Programs().LookupAndDelete(key, &value); err != nil {
			t.Fatal(err)
		}
		kinds = append(kinds, value.Kind)
	}
	slices.Sort(kinds)
	return kinds
}

// A process is checked when it first connects, however short its life is. Its socket blocks, so it is left out.
func TestSockOpsReadsAShell(t *testing.T) {
	onFastNode(t, 0, func(n *fastNode) {
		echo, err := n.pods[0].EchoTCP(netip.MustParseAddrPort("127.0.0.1:0"))
		if err != nil {
			t.Fatal(err)
		}
		defer echo.Close()
		got := n.kindsOf(t, "bash", "-c", ": </dev/tcp/"+strings.Replace(echo.Addr().String(), ":", "/", 1))
		if want := []abi.ProgramKind{abi.ProgramReads, abi.ProgramSplices}; !slices.Equal(got, want) {
			t.Errorf("bash and this test have the kinds %v, want %v", got, want)
		}
		var sockets uint64
		if err := n.s.LeftOut().Lookup(abi.PathBlocks, &sockets); err != nil || sockets != 1 {
			t.Errorf("%d sockets that block were left out: %v", sockets, err)
		}
	})
}

func TestSockOpsFindsEachImport(t *testing.T) {
	dir := t.TempDir()
	compile := func(name, command string) string {
		t.Helper()
		words, file := strings.Fields(command), filepath.Join(dir, name)
		args := append([]string{"-o", file, "-x", "c", "testdata/connects.c.txt", "-x", "none"}, words[1:]...)
		if out, err := exec.CommandContext(t.Context(), words[0], args...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", command, err, out)
		}
		return file
	}
	library, harmless := compile("library.so", "gcc -shared -fPIC -DCALLS"), compile("harmless.so", "gcc -shared -fPIC")
	reads, splices := []abi.ProgramKind{abi.ProgramReads}, []abi.ProgramKind{abi.ProgramSplices}
	onFastNode(t, 0, func(n *fastNode) {
		for command, want := range map[string][]abi.ProgramKind{
			"gcc":                               reads,
			"gcc -no-pie":                       reads,
			"musl-gcc":                          reads,
			"gcc -DCALLS":                       splices,
			"gcc -DCALLS -fno-plt -Wl,-z,now":   splices,
			"gcc -DPOINTS":                      splices,
			"gcc -DPOINTS -fno-pic -no-pie":     splices,
			"musl-gcc -DCALLS":                  splices,
			"gcc -Wl,--no-as-needed " + library: splices,
			`gcc -DLOADS="` + library + `"`:     {abi.ProgramReads, abi.ProgramSplices},
			`gcc -DLOADS="` + harmless + `"`:    {abi.ProgramReads, abi.ProgramReads},
			"gcc -DCOUNTS":                      {abi.ProgramCounts},
			"musl-gcc -static":                  splices,
			"gcc -static-pie":                   splices,
		} {
			if got := n.kindsOf(t, compile(fmt.Sprintf("%x", sha256.Sum256([]byte(command))), command)); !slices.Equal(got, want) {
				t.Errorf("%s: kinds %v, want %v", command, got, want)
			}
		}
		// After fork, the pages of files are not mapped. That must never pass for a program without splice.
		if got := n.kindsOf(t, compile("program", "gcc -DCALLS -DFORKS")); len(got) != 1 || got[0] == abi.ProgramReads {
			t.Errorf("a child has the kinds %v", got)
		}
	})
}

// Where the kernel needs no exclusion, its flag lets data pass to such a receiver.
func TestSockOpsWithoutExclusions(t *testing.T) {
	const anyProgram = abi.AcceleratedSplice | abi.AcceleratedFIONREAD
	for flags, want := range map[uint32]abi.Path{
		abi.AcceleratedSplice: abi.PathSplices, anyProgram: abi.PathBlocks, anyProgram | abi.AcceleratedBlocking: abi.PathSocket,
	} {
		t.Run(fmt.Sprint(flags), func(t *testing.T) { sendToBlocking(t, flags, want) })
	}
}

func sendToBlocking(t *testing.T, flags uint32, want abi.Path) {
	onFastNode(t, flags, func(n *fastNode) {
		client, server := n.connect(t, "tcp4", n.b.v4, n.pods[1])
		f, err := server.File()
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		if err := unix.SetNonblock(int(f.Fd()), false); err != nil {
			t.Fatal(err)
		}
		speak(t, client, fileConn{f, server})
		if p := n.paths(t); p[want].Packets != 1 {
			t.Errorf("flags %d: messages went %v", flags, p)
		}
	})
}

// A program that may rely on FIONREAD gets data from socket to socket only if the kernel counts it. It may always send so.
func TestSockOpsFIONREAD(t *testing.T) {
	for flags, want := range map[uint32]abi.Path{0: abi.PathSplices, abi.AcceleratedFIONREAD: abi.PathSocket} {
		t.Run(fmt.Sprint(flags), func(t *testing.T) {
			onFastNode(t, flags, func(n *fastNode) {
				n.trust(t)
				n.judge(t, abi.ProgramCounts)
				client, server := n.connect(t, "tcp4", n.b.v4, n.pods[1])
				speak(t, client, server)
				if p := n.paths(t); p[want].Packets != 1 {
					t.Errorf("messages went %v", p)
				}
			})
		})
	}
}
