package netfilter

import (
	"math"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
)

// The priority of a packet can carry the interface through which it has entered the node, see bpf/include/peer/arrival.h.
//
// A packet's mark says who its sender is. Other programs replace the whole mark at the priority "mangle": wg-quick
// does so for all UDP packets. So our table keeps a copy of our bits in the priority meanwhile, beside that interface.
const (
	tagMask       = 0xfe000000
	arrivalTag    = 0xee000000 // ARRIVAL_TAG
	savedTag      = 0xec000000 // the same, and savedMask has the mark
	interfaceMask = 0x01fffff0
	savedMask     = 0x0000000f

	sentByHost       = arrivalTag
	enteredSomewhere = arrivalTag | interfaceMask

	markStep = abi.MarkMask & -abi.MarkMask // the distance between two marks
)

// Keys of linux/netfilter/nf_tables.h that package expr lacks.
const (
	metaIIFKind expr.MetaKey = 26
	metaOIFKind expr.MetaKey = 27
)

// minMTU6 is the length up to which the host sends no IPv6 packet in fragments.
const minMTU6 = 1280

// afterMangle is the priority of the chain that restores the marks.
var afterMangle = nftables.ChainPriorityRef(*nftables.ChainPriorityMangle + 1)

// saveChain is the name of the chain that saves a mark.
const saveChain = "save_mark"

// keepArrival adds the rules for IPv6 fragments on bridges, where a socket does not show the sender. A bridge leaves
// another namespace's socket on a packet. And if it floods a packet of the host, the copies have none.
func keepArrival(in, out rule) {
	ipv6 := []expr.Any{
		&expr.Meta{Key: expr.MetaKeyNFPROTO, Register: 1}, &expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte{unix.NFPROTO_IPV6}},
	}
	in(ipv6, matchIfname(metaIIFKind, expr.CmpOpEq, "bridge\x00"), tagged(expr.CmpOpNeq, arrivalTag), setPriority(enteredSomewhere))
	long := []expr.Any{
		&expr.Meta{Key: expr.MetaKeyLEN, Register: 1},
		&expr.Byteorder{SourceRegister: 1, DestRegister: 1, Op: expr.ByteorderHton, Len: 4, Size: 4},
		&expr.Cmp{Op: expr.CmpOpGt, Register: 1, Data: binaryutil.BigEndian.PutUint32(minMTU6)},
	}
	// Only a socket of this namespace has a user here. IPVS passes forwarded packets through the same hook.
	ownSocket := append([]expr.Any{&expr.Meta{Key: expr.MetaKeySKUID, Register: 1}}, compare(expr.CmpOpNeq, math.MaxUint32)...)
	unset := append([]expr.Any{&expr.Meta{Key: expr.MetaKeyPRIORITY, Register: 1}}, compare(expr.CmpOpEq, 0)...)
	out(ipv6, matchIfname(metaOIFKind, expr.CmpOpEq, "bridge\x00"), long, unset, ownSocket, setPriority(sentByHost))
}

// keepMarks adds the rules that save our marks to a chain before "mangle" and to saveChain, and those that restore them
// to a chain after it. Each mark has its own rules, since nft cannot load a listing that copies one value to the other.
// abi.MarkReply is not saved: it is frequent, and matters only for packets without a connection.
func keepMarks(before, save, after rule) {
	retag := func(bits uint32) []expr.Any {
		return append(masked(expr.MetaKeyPRIORITY, interfaceMask, bits), store(expr.MetaKeyPRIORITY)...)
	}
	before(tagged(expr.CmpOpEq, savedTag), setPriority(0)) // no sender may choose its mark
	before(masked(expr.MetaKeyMARK, abi.MarkMask&^abi.MarkReply, 0), compare(expr.CmpOpNeq, 0),
		[]expr.Any{&expr.Verdict{Kind: expr.VerdictJump, Chain: saveChain}})
	save(tagged(expr.CmpOpNeq, arrivalTag), setPriority(enteredSomewhere))
	after(tagged(expr.CmpOpNeq, savedTag), verdict(expr.VerdictAccept))
	for mark := uint32(abi.MarkToProxy); mark <= abi.MarkScout; mark += markStep {
		if mark > abi.MarkAdmitted && mark < abi.MarkScout {
			continue
		}
		save(marked(mark), retag(savedTag|mark/markStep), verdict(expr.VerdictReturn))
		after(masked(expr.MetaKeyPRIORITY, savedMask, 0), compare(expr.CmpOpEq, mark/markStep),
			masked(expr.MetaKeyMARK, ^uint32(abi.MarkMask), mark), store(expr.MetaKeyMARK), retag(arrivalTag), verdict(expr.VerdictAccept))
	}
}

// tagged compares the tag in a packet's priority.
func tagged(op expr.CmpOp, tag uint32) []expr.Any {
	return append(masked(expr.MetaKeyPRIORITY, tagMask, 0), compare(op, tag)...)
}

func setPriority(value uint32) []expr.Any {
	return append([]expr.Any{&expr.Immediate{Register: 1, Data: binaryutil.NativeEndian.PutUint32(value)}}, store(expr.MetaKeyPRIORITY)...)
}

// masked loads a value of the packet, keeps the bits of mask, and flips those of flip.
func masked(key expr.MetaKey, mask, flip uint32) []expr.Any {
	return []expr.Any{
		&expr.Meta{Key: key, Register: 1},
		&expr.Bitwise{
			SourceRegister: 1,
			DestRegister:   1,
			Len:            4,
			Mask:           binaryutil.NativeEndian.PutUint32(mask),
			Xor:            binaryutil.NativeEndian.PutUint32(flip),
		},
	}
}

// compare compares the loaded value.
func compare(op expr.CmpOp, value uint32) []expr.Any {
	return []expr.Any{&expr.Cmp{Op: op, Register: 1, Data: binaryutil.NativeEndian.PutUint32(value)}}
}

// store writes the loaded value to the packet.
func store(key expr.MetaKey) []expr.Any {
	return []expr.Any{&expr.Meta{Key: key, Register: 1, SourceRegister: true}}
}
