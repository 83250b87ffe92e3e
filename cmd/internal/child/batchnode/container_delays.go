package batchnode

import (
	"context"
	"sync"
	"time"
)

// reportDelays tells srun what holds up the container of a part, such as a full cache or a registry
// that throttles. It gives each reason once, until stop is called.
func (p *part) reportDelays(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var reporter sync.WaitGroup
	reporter.Go(func() {
		isReported := map[string]bool{"": true}
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(noteWaitAfter):
			}
			// After an error, the next question follows soon.
			reply, _ := p.node.callAgentOnce(ctx, AgentRequest{IsWaiting: true, Name: p.slotName()})
			if !isReported[reply.Delay] {
				isReported[reply.Delay] = true
				p.complain("the image is delayed: %s", reply.Delay)
			}
		}
	})
	return func() {
		cancel()
		reporter.Wait()
	}
}
