package timing

import "time"

// perRow limits a timer that must read a whole table to 100 rows a second (ADR 152).
const perRow = 10 * time.Millisecond

// Paced returns the pause of a timer that has just read some rows: least, or longer after many.
func Paced(least time.Duration, rows int) time.Duration {
	return max(least, time.Duration(rows)*perRow)
}
