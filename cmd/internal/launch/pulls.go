package launch

import (
	"context"
	"fmt"
	"time"

	"muster/cmd/internal/host/agent"
	"muster/cmd/internal/render"
)

// pullReportInterval keeps a pull of an hour from filling the output of a batch job.
const pullReportInterval = 15 * time.Second

// reportPull periodically prints the progress of this machine's image pull, until ctx ends.
func (j *job) reportPull(ctx context.Context, local *agent.Agent) {
	image := j.spec.GetExec().GetImage()
	if image == nil {
		return
	}
	for pause := waitingSoon; ; pause = pullReportInterval {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		for _, pull := range local.Pulls() {
			state := fmt.Sprintf("%d of %d MiB", pull.DoneBytes>>20, pull.TotalBytes>>20)
			if pull.Trouble != "" {
				state = "trying again: " + render.OneLine(pull.Trouble)
			} else if pull.TotalBytes == 0 {
				state = "no data yet"
			}
			fmt.Fprintf(j.log, "muster: %s is pulling image %s: %s\n", j.machine, image.Name, state)
		}
	}
}
