// Package jobs has the commands that manage worlds and jobs: those below world and job, and stop,
// start and address.
package jobs
