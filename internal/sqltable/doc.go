// Package sqltable writes events and flows as Parquet files in Hive partitions, for exports and for the archive.
//
//	TABLE/cluster=NAME/day=2026-03-01/FILE.parquet
//
// docs/log/sql.md describes the columns. Users' queries depend on them, so only add columns, and add them at the end.
// In an optional column, the zero value becomes NULL. Times are microseconds since the Unix epoch. All integers are
// signed, since Hive has no others.
package sqltable
