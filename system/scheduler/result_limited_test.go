package scheduler_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

func TestResult_IsLimitedOnlyByTheTeamOrTheUser(t *testing.T) {
	t.Parallel()
	check := func(p *pool, world string, isLimited bool) {
		assert.Equal(t, isLimited, p.Result.IsLimited(p.position(world)), world)
	}
	p := poolWithUserLimit(t, 4)
	p.create("first", 3, gpus(1), asAnn)
	p.create("large", 4, gpus(1), asAnn)
	check(p, "large", true)
	p.Run(2 * reserveAfter)
	p.create("small", 1, gpus(1), asAnn)
	check(p, "small", true)

	p = newPool(t).hosts(4, 4, "a")
	p.create("runs", 2, limit(time.Hour))
	p.create("big", 4, gpus(1))
	p.create("endless", 1)
	check(p, "endless", false)
}
