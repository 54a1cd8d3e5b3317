package flows

// Limits for the distinct requests that are counted between two blocks. Clients choose paths and names freely, so
// their number and their size need limits of their own.
const (
	// maxRequestBytes limits the texts of all requests. It keeps a block far below maxBody.
	maxRequestBytes = 16 << 20
	// maxQuestions limits the DNS questions of one share.
	maxQuestions = 500
)

// requestShares divides the room for requests. Each container has one share for what was allowed and one for what was
// refused, so that a flood of one kind does not hide the other. The zero value is ready for use.
type requestShares struct {
	bytes int
	used  map[requestShare]requestUse
}

type requestShare struct {
	holder  int
	refused bool
}

type requestUse struct{ bytes, questions int }

// take reports whether there is room for one more distinct flow, and takes it. A share may have only as many bytes as
// are still free.
func (s *requestShares) take(k *Key, holder int) bool {
	r := &k.Request
	if r.Protocol == "" {
		return true
	}
	share := requestShare{holder, k.Verdict == Dropped}
	use, size := s.used[share], len(r.Method)+len(r.Host)+len(r.Path)+len(r.Problem)
	if s.bytes+use.bytes+size > maxRequestBytes || (r.IsDNS() && use.questions == maxQuestions) {
		return false
	}
	if r.IsDNS() {
		use.questions++
	}
	if s.used == nil {
		s.used = map[requestShare]requestUse{}
	}
	use.bytes += size
	s.bytes += size
	s.used[share] = use
	return true
}
