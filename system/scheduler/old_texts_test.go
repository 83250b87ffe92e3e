package scheduler_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

// The patterns are those of the clients up to v1.4.0. If one fails, restore the sentence.
func TestReleasedSentences_OfTheQueue(t *testing.T) {
	t.Parallel()
	check := func(p *pool, world, pattern string, isLimited bool) {
		assert.Regexp(t, pattern, p.Result.Why(p.position(world)))
		assert.Equal(t, isLimited, p.Result.IsLimited(p.position(world)), world)
	}
	p := poolWithUserLimit(t, 4)
	p.create("first", 3, gpus(1), asAnn)
	p.create("large", 4, gpus(1), asAnn)
	check(p, "large", `^[^;]*team \S+ may hold`, true)
	p.Run(2 * reserveAfter)
	p.create("small", 1, gpus(1), asAnn)
	check(p, "small", `^[^;]*limit per user.*earlier job`, true)

	p = newPool(t).hosts(4, 4, "a")
	p.create("runs", 2, limit(time.Hour))
	p.create("big", 4, gpus(1))
	p.create("endless", 1)
	check(p, "endless", `earlier job`, false)
}
