package policydiff

// WithWitnesses lowers the limit of witnesses. Random rules overlap much more than real ones, and would reach it often.
func WithWitnesses(in Input, limit int) Input {
	in.witnesses = limit
	return in
}

// CompareParties is Compare for the known parties and the stand-ins for unmatched selectors, without accounting for rules.
func CompareParties(in Input) (*Result, error) {
	shareEqual(&in)
	s := newStandIns(&in)
	return s.result(s.comparison(), nil, nil)
}
