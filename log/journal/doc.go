// Package journal stores records on which a node must act before the cluster's log has
// them. A record is durable when Append returns. Records have consecutive numbers. They are
// kept until the log has them and nothing depends on them any more. The package stores
// bytes and does not know their meaning.
//
//	DIR/00000000000000000001.journal   records 1 to 812, only those that are still needed
//	DIR/00000000000000000813.journal   records from 813 on; the last file is written to
//
// A file is a header and records:
//
//	header   "varve journal 1\n"
//	record   length uint32 of the bytes, CRC32C uint32 of the rest, number uint64, how many
//	         records of the same write come before it uint32, bytes
//
// All integers are little-endian. A write begins only when the one before it is durable. So
// if the last write of the last file is incomplete or damaged, nobody was told that it is
// durable, and Open cuts it off. It skips the zeros with which the last file is
// filled in advance. Any other damage is ErrDamaged.
//
// Compaction writes the remaining records of all closed files into a new one. It replaces
// the first file with it, and then removes the others, the oldest first. After a crash in
// between, some records are left that should have been removed. They are the newest of
// these, and in the right order. So replaying them has the same effect as when they were
// new.
package journal
