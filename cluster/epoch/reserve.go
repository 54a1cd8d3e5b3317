package epoch

import "context"

// next returns the lowest number that no log can have.
func (r Record) next() uint64 { return max(r.Epoch, r.Reserved) + 1 }

// Reserve takes the number of an epoch for a voter that continues from a copy of its state directory. Its cluster keeps its
// CA, and begins the epoch with an event when it has a leader. Voters that ask before that get the same number.
//
// f.Due is the lowest number that will do. isOwn says whether a token names the node's CA. In the result, Due is 0 if
// another log has begun an epoch since the copy was made; the [Watcher] then makes the node join it. After an error, call it again.
func Reserve(ctx context.Context, registry Registry, f File, isOwn func(token string) bool) (File, error) {
	r, err := registry.Read(ctx)
	if err != nil || r.Version == "" {
		return f, err
	}
	if r.Epoch >= f.Due && !isOwn(r.Token) {
		f.Due = 0
		return f, nil
	}
	r.Reserved = max(r.Reserved, r.Epoch+1, f.Due)
	if err := registry.Swap(ctx, r); err != nil {
		return f, err
	}
	f.Epoch, f.Due = max(f.Epoch, r.Epoch), r.Reserved // the copy may be older than the cluster's epoch
	return f, nil
}
