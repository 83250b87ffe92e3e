package fsm

// GPUsOut returns the number of GPUs that are out, in the whole pool.
func (s *State) GPUsOut() (n int) {
	for _, h := range unsorted(nil, s.pool.hosts) {
		for _, g := range h.rec.Gpus {
			if g.Out != nil || g.Cordon != nil || g.Gpu.GetAvoided() {
				n++
			}
		}
	}
	return n
}
