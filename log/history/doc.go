// Package history stores every committed record of the log in segment files. So Raft can
// compact its own log, and the past is still available.
//
// A directory contains segments. The name of a segment is its first revision with 20
// decimal digits. All integers are little-endian.
//
// The segment that is written to is plain:
//
//	segment = header record*
//	header  = magic "VARVEHST" | version u32 (1) | 0 u32 | first revision u64 |
//	          chain before it [32] | CRC32C of the 56 bytes before u32 | 0 u32
//	record  = length u32 | CRC32C u32 | body
//	body    = revision u64 | effective time i64 | outcome u8 | reason length u32 |
//	          reason | event | chain [32]
//
// length is that of the body, and the CRC covers length and body. Only the last segment is
// written to. It is made durable before the next one begins. So a crash can only damage its
// end, and only that is repaired.
//
//	first                                  synced        last
//	  |-- segment --|-- segment --|-- last segment --|~~~~~|
//	   sealed, durable, immutable    durable          in the page cache;
//	                                                  Raft still has it
//
// A sealed segment can be packed (Pack). It has the same header with version 2, followed by
// blocks of compressed records. Each block can be checked and decompressed separately.
//
//	packed  = header block* end
//	block   = magic "vblk" | kind u8 | 0 [3] | records u32 | first revision u64 |
//	          time of the first i64 | chain before it [32] | chain after the last [32] |
//	          bytes once decompressed u32 | bytes u32 | CRC32C of them u32 | 0 u32 |
//	          CRC32C of the 108 bytes before u32 | zstd(entry*)
//	entry   = outcome u8 | time since the one before varint |
//	          reason length uvarint | reason | event length uvarint | event
//
// Before the end mark, there is an index of the streams (streams.go).
//
// Chain values of single records are not stored. A reader computes them, from the value
// before the block to the one after it, and compares both with the block's header. An
// exported file (Exporter) is a packed segment with three more kinds of blocks. In a
// filtered one, an entry with outcome 0 contains the event's leaf instead of reason and
// event.
//
// The file anchors also contains the chain value before each segment. So a segment of
// another log is recognized, even if its neighbours are lost. Damaged records cannot be
// read (Lost), but all others can. Records that Raft's log still has are restored (Heal).
// Records that other nodes may have are not lost, but Awaited, until Insert adds them.
// The file floor contains the revision with which the history begins, so that missing
// segments at the beginning are noticed.
//
// Beside the segments, NNN.checkpoint contains the state at revision NNN (zstd), from which
// later states can be replayed. Files that end in ".new" are being written.
//
// Records that are not durable here yet are durable in the Raft log. It keeps them until
// Persist of a snapshot has called Sync.
package history
