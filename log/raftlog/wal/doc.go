// Package wal stores the entries of Raft's log in segment files, as a raft.LogStore.
// Entries that Raft stores together are one frame. A frame needs one write and one
// fdatasync. The blocks of the file are already allocated, so the file system need not
// change its metadata.
//
// # Segments
//
// The name of a segment is its number. There are no gaps, and the segments are read in this
// order:
//
//	00000000000000000001.wal    00000000000000000002.wal ...
//	| header | frame | frame | ... | zeros up to the file's size |
//
// A segment gets its name when its header and its zeros are durable. The next segment is
// prepared in the background. The first one is small. Each later one is twice as large as
// the one before, up to 16 MiB.
//
//	header, 64 bytes: magic | version u32 | 0 u32 | number u64 | salt u64 | file size u64 | 0 ... | CRC32C u32
//	frame, padded to 8 bytes: CRC32C u32 | length u32 | first u64 | count u32 | kind u32 | body
//
// All numbers are little endian. The CRC of a frame covers the salt of the segment, which is a random number, and
// everything after the CRC. So data in Raft entries, which clients choose, cannot look like a frame. The body of an
// entries frame contains count entries with consecutive indexes, beginning with first. A truncation frame deletes the
// entries from first on. A closing frame says that the store was closed cleanly.
//
// # What a crash may leave behind
//
// Every frame is durable before the next one is written. So a crash can damage only the
// last frame: it may be torn, that is, written in part. That frame was never acknowledged,
// and Open overwrites it with zeros. Bytes that are not a valid frame count as torn only if
//
//   - they are in the last segment, and
//
//   - there is no valid frame after them.
//
// Open returns an error for all other damage and leaves the files unchanged. That includes a flipped bit in any frame
// except the last one, and also in the last one if the store was closed cleanly. If the process was killed, a flipped
// bit in the last frame looks like a torn write. Package raftlog tells them apart, and repairs a store with [Salvage]
// and [Rewrite].
package wal
