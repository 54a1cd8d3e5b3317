// Package archive keeps a copy of a cluster's log in an S3 bucket or a folder, and reads it. docs/log/archive.md is for
// users; docs/adr/0072-the-archive-has-branches.md gives the reasons.
//
//	varve-archive-1/
//	    alive                                      the leader rewrites it, to show that the cluster lives, and how far the log is
//	    EPOCH-REWIND-FIRST-ID-PARENT/              a branch
//	        FIRST-LAST-CHAIN-RAW-SIZE-CRC.records
//	        REV-REV-CHAIN-RAW-SIZE-CRC.checkpoint
//
// A branch has the records of one epoch of the log, from the revision FIRST on. Earlier ones are those of the branch
// whose ID is PARENT. A restored backup also begins a branch; REWIND is the time of the newest such event.
//
//	epoch 0   1 ... 40 41 42 43          41 to 43 are abandoned, but stay
//	epoch 1            41 42 43 44 ...   the newest branch: readers follow it, and only its log may write
//
// The name of an object says what is in it: revisions, the first 8 bytes of the chain value after them, the size
// before and after compression, and the CRC32C. So a listing shows which objects are incomplete, and a writer
// never replaces an object by a different one. Objects may overlap. One is deleted only if another has all its records.
//
//	records    = zstd(header as JSON | "\n" | record*)
//	record     = time varint | outcome varint | reason length varint | reason | event length varint | event
//	checkpoint = zstd(snapshot of package fsm)
//
// Summaries of flows lie beside the log (docs/adr/0080-nodes-send-summaries-of-flows.md). Their names have the period in
// nanoseconds, the number of flows, the size and the CRC32C. The content is a file of package flows, compressed with zstd.
//
//	varve-flows-1/NODE/FROM-TO-FLOWS-SIZE-CRC.flows
//
// A [TableWriter] converts both to Parquet (docs/adr/0132-a-plan-comes-before-its-tables.md).
//
//	varve-batches-1/BATCH.plan, BATCH.done
//	varve-tables-1/TABLE/cluster=NAME/day=DATE/varve-batch-BATCH-PART-N.parquet
package archive
