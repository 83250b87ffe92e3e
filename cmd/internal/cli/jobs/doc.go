// Package jobs has the commands that manage worlds and jobs: those below world and job, and wait,
// cancel, again, requeue, hold, release, stats, stop, start and address.
package jobs
