package main

import "time"

// firstAnswerWithin is how long a measurement waits past its end for a first answer.
const firstAnswerWithin = time.Minute

// measured reports whether a measurement of some length is over. On a busy machine a short one may pass without an
// answer, so it continues until the first one.
func measured(elapsed, length time.Duration, answers int) bool {
	return (elapsed >= length && answers > 0) || elapsed >= length+firstAnswerWithin
}
