package projections

import "iter"

// spend adds to the cost of a table or a scope, and reports whether the update may continue.
func (x *live) spend(own *cost, more cost) bool {
	x.tooLarge = x.tooLarge || x.budget.spend(more) != nil
	if !x.tooLarge {
		*own = own.plus(more)
	}
	return !x.tooLarge
}

// refund takes back what spend has added.
func (x *live) refund(own *cost, less cost) {
	*own, x.budget.spent = own.minus(less), x.budget.spent.minus(less)
}

// memberCost returns the cost of a peer that has some tokens in a scope.
func memberCost(tokens int) cost { return cost{peerMatches: tokens, classMapRows: 1} }

// countNewTables spends the claims of the tables that have no rows yet, and checks that their rows fit.
func (x *live) countNewTables() {
	bounds, sum := map[*liveTable]cost{}, cost{}
	//purity:ordered only the sum counts
	for t := range x.dirtyTables {
		if !t.gone && !t.filled {
			bounds[t] = t.rowsBound(t.classes(), x.budget.limit)
			sum = sum.plus(bounds[t])
		}
	}
	trial, unsure := x.budget, x.budget.refuses(sum) != nil
	//purity:ordered only the sum counts
	for t, bound := range bounds {
		if x.spend(&t.cost, cost{portClaims: bound[portClaims]}) && unsure {
			x.tooLarge = trial.spendRows(t.table, t.classes(), bound, x.ids) != nil
		}
	}
}

// classes yields the classes of the table's scope, in no order.
func (t *liveTable) classes() iter.Seq[*class] {
	return func(yield func(*class) bool) {
		if t.in == nil {
			return
		}
		for _, c := range t.in.classes {
			if !yield(c.class) {
				return
			}
		}
	}
}

// putClass adds the rows for a new class to a table that has all others.
func (x *live) putClass(t *liveTable, c *class) {
	if !x.spend(&t.cost, cost{portClaims: t.classClaimCount(c)}) {
		return
	}
	all := t.ofClass(c, x.ids)
	if x.spend(&t.cost, decisionsCost(all)) {
		x.putRows(t, all)
	}
}
