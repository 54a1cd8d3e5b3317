package testcluster

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"syscall"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// Way is a direction of packets, for Lose.
type Way struct {
	name string
	hook *nftables.ChainHook
	peer uint32 // offset of the other machine's address in the IPv4 header
}

// Directions of packets, seen from the machine.
var (
	In  = Way{"in", nftables.ChainHookEgress, 12}
	Out = Way{"out", nftables.ChainHookIngress, 16}
)

// lossy is the nftables table that drops the packets of a machine. It is at the far end of the cable: on the machine
// itself, BPF programs take and send packets before any rule sees them.
func (m *Machine) lossy() *nftables.Table {
	return &nftables.Table{Name: m.Port(), Family: nftables.TableFamilyNetdev}
}

// Lose drops the packets of a machine in one direction, without an error for the sender. If other machines
// are given, it drops only packets to or from these.
func (m *Machine) Lose(way Way, of ...*Machine) error {
	return m.firewall(func(c *nftables.Conn) {
		policy := nftables.ChainPolicyAccept
		if len(of) == 0 {
			policy = nftables.ChainPolicyDrop
		}
		table := c.AddTable(m.lossy())
		chain := c.AddChain(&nftables.Chain{
			Name: way.name, Table: table, Type: nftables.ChainTypeFilter, Hooknum: way.hook, Priority: nftables.ChainPriorityFilter, Device: m.Port(), Policy: &policy,
		})
		for _, other := range of {
			c.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: []expr.Any{
				&expr.Meta{Key: expr.MetaKeyPROTOCOL, Register: 1},
				&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: binary.BigEndian.AppendUint16(nil, unix.ETH_P_IP)},
				&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: way.peer, Len: 4},
				&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: other.Addr.AsSlice()},
				&expr.Verdict{Kind: expr.VerdictDrop},
			}})
		}
	})
}

// LoseLarge drops the UDP packets of a machine that are longer than some bytes, without an error for the sender.
func (m *Machine) LoseLarge(way Way, bytes uint32) error {
	return m.firewall(func(c *nftables.Conn) {
		table := c.AddTable(m.lossy())
		chain := c.AddChain(&nftables.Chain{
			Name:     way.name,
			Table:    table,
			Type:     nftables.ChainTypeFilter,
			Hooknum:  way.hook,
			Priority: nftables.ChainPriorityFilter,
			Device:   m.Port(),
		})
		c.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: []expr.Any{
			&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1},
			&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte{unix.IPPROTO_UDP}}, // the tunnel, and not the log
			&expr.Meta{Key: expr.MetaKeyLEN, Register: 1},
			&expr.Byteorder{SourceRegister: 1, DestRegister: 1, Op: expr.ByteorderHton, Len: 4, Size: 4},
			&expr.Cmp{Op: expr.CmpOpGt, Register: 1, Data: binary.BigEndian.AppendUint32(nil, bytes)},
			&expr.Verdict{Kind: expr.VerdictDrop},
		}})
	})
}

// LoseNone ends the effect of Lose and LoseLarge.
func (m *Machine) LoseNone() error {
	return m.firewall(func(c *nftables.Conn) { c.DelTable(m.lossy()) })
}

func (m *Machine) firewall(change func(*nftables.Conn)) error {
	m.disturbed.Store(true)
	ns, err := os.Open(m.cluster.Switch().Path())
	if err != nil {
		return err
	}
	defer ns.Close()
	c, err := nftables.New(nftables.WithNetNSFd(int(ns.Fd())))
	if err != nil {
		return err
	}
	change(c)
	if err := errors.Join(c.Flush(), c.CloseLasting()); err != nil {
		return fmt.Errorf("firewall of machine %s: %w", m.Name, err)
	}
	return nil
}

// Pause stops the agent's process with SIGSTOP, or continues it with SIGCONT.
func (m *Machine) Pause(still bool) error {
	m.disturbed.Store(true)
	if still {
		return m.Agent.Cmd.Process.Signal(syscall.SIGSTOP)
	}
	return m.Agent.Cmd.Process.Signal(syscall.SIGCONT)
}
