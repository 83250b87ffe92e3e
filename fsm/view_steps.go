package fsm

// Apply waits for readers, so a read of many worlds or hosts takes several steps, and releases the
// lock between them. A step ends when its work reaches pageCost. Entries may be applied between two
// steps, so each such read states what its answer shows then.
//
// See view_steps_test.go.

// StepReader runs one step of a long read with the lock of the state. It may return an error
// instead, such as when the caller has gone. The read then ends with that error.
type StepReader func(step func(*State)) error

// atOnce is the StepReader of a caller that holds the lock throughout. It never fails.
func (s *State) atOnce(step func(*State)) error {
	step(s)
	return nil
}

// visitInSteps calls collect, and then visit for each item. visit returns its cost. The first items
// share the step of collect, so a small read sees a single state.
func visitInSteps[T any](read StepReader, collect func(*State) []T, visit func(*State, T) (cost int)) error {
	var items []T
	for isFirst := true; isFirst || len(items) > 0; isFirst = false {
		err := read(func(s *State) {
			cost := 0
			if isFirst {
				items = collect(s)
				cost = len(items)
			}
			for ; len(items) > 0 && cost < pageCost; items = items[1:] {
				cost += visit(s, items[0])
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}
