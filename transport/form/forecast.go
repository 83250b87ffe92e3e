package form

import musterv1 "muster/proto/muster/v1"

// forecastJob checks the submission in a request for a forecast. That is never applied, so it needs
// no request id.
func forecastJob(q *musterv1.ForecastJobRequest) error {
	anyID := &musterv1.RequestMeta{Id: make([]byte, randomID)}
	switch world, job := q.GetWorld(), q.GetJob(); {
	case job != nil:
		job.Meta = anyID
		return submitJob(job)
	case world.GetSpec().GetExec() != nil:
		world.Meta = anyID
		return upsert(world)
	}
	return Invalid("submission", "is missing: set job, or world with a program")
}
