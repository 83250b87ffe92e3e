package scheduler

import musterv1 "muster/proto/muster/v1"

// OwnExplanation returns the results of Why and Shortage for an index, without any sharing.
func (r *Result) OwnExplanation(i int) (why string, _ musterv1.JobSummary_Shortage, whyNever string) {
	e := r.newExplanation(i)
	shortage, whyNever := e.shortage()
	return e.why(), shortage, whyNever
}

// CountExplanations returns how many explanations the whole queue needs.
func (r *Result) CountExplanations() int {
	distinct := map[*explanation]bool{}
	for i := range r.Queue {
		distinct[r.explain(i)] = true
	}
	return len(distinct)
}

// HoldLocks takes all locks that a reader can hold, for good.
func (r *Result) HoldLocks() {
	r.mu.Lock()
	r.explanations.mu.Lock()
}
