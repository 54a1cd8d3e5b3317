package durable

import (
	"errors"

	"golang.org/x/sys/unix"
)

// IsFull reports whether an error says that a file system or a quota has no bytes or inodes left.
func IsFull(err error) bool { return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) }

// The log refuses events if its file system has less room than this.
const (
	// ReserveBytes is many times what the largest batch needs in wal/ and in history. It also has room for the next
	// segments of both.
	ReserveBytes = 64 << 20
	// ReserveFiles is how many more files the log must be able to create.
	ReserveFiles = 32
)
