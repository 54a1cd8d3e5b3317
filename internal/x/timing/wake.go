package timing

// Wake fills a channel that has room for one value, and never blocks. Its reader then runs once more, however many calls
// came meanwhile.
func Wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
