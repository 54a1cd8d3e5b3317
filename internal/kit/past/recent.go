package past

import (
	"slices"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
)

// newLRU returns a cache that keeps the values that were used last. size must be positive.
func newLRU[K comparable, V any](size int) *lru.Cache[K, V] {
	cache, err := lru.New[K, V](size)
	if err != nil {
		panic(err) // each size is a constant
	}
	return cache
}

// keptViewUpTo returns the newest View in the cache whose revision is at most the given one.
func (p *Past) keptViewUpTo(revision log.Revision) (fsm.View, bool) {
	kept := slices.DeleteFunc(p.views.Keys(), func(r log.Revision) bool { return r > revision })
	if len(kept) == 0 {
		return fsm.View{}, false
	}
	return p.views.Get(slices.Max(kept))
}
