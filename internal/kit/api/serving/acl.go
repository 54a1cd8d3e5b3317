package serving

import (
	"encoding/binary"
	"math"

	"golang.org/x/sys/unix"
)

// Tags of entries of an access control list (linux/posix_acl.h).
const (
	aclOwner      = 0x01
	aclGroup      = 0x04 // the group of the file
	aclNamedGroup = 0x08
	aclMask       = 0x10
	aclOther      = 0x20
)

// setSocketACL sets an access control list (acl(5)) on a socket. The list allows the owner and the group gid to connect. If
// fileGroup is set, it also allows the socket's own group.
func setSocketACL(path string, fileGroup bool, gid int) error {
	const open, closed = 6, 0
	group := uint16(closed)
	if fileGroup {
		group = open
	}
	b := binary.LittleEndian.AppendUint32(nil, 2) // version
	for _, e := range []struct {
		tag, may uint16
		id       uint32
	}{
		{aclOwner, open, math.MaxUint32},
		{aclGroup, group, math.MaxUint32},
		{aclNamedGroup, open, uint32(gid)},
		{aclMask, open, math.MaxUint32},
		{aclOther, closed, math.MaxUint32},
	} {
		b = binary.LittleEndian.AppendUint16(b, e.tag)
		b = binary.LittleEndian.AppendUint16(b, e.may)
		b = binary.LittleEndian.AppendUint32(b, e.id)
	}
	return unix.Setxattr(path, "system.posix_acl_access", b, 0)
}
