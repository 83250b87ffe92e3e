package cli

import (
	"math"
	"regexp"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// TestElastic_PyTorch runs the example: a training goes from four hosts to three and back.
func TestElastic_PyTorch(t *testing.T) {
	t.Parallel()
	need.Long(t, "test-long")
	dir := pythonCheckout(t, "python3-torch", "torch")
	printed := enter(t, dir, "PYTHON="+need.DebianPython+" timeout 10m deploy/examples/pytorch/elastic.sh")
	t.Log(printed)
	number := func(text string) float64 {
		n, err := strconv.ParseFloat(text, 64)
		require.NoError(t, err)
		return n
	}
	var sizes []string
	saved := 0.0
	lines := regexp.MustCompile(`attempt \d (?:starts after step (\d+) with (\d) ranks|saved step (\d+): mean ([\d.]+))`)
	for _, m := range lines.FindAllStringSubmatch(printed, -1) {
		if m[1] != "" {
			require.GreaterOrEqual(t, number(m[1]), saved, "it has not resumed from its last checkpoint")
			sizes = append(sizes, m[2])
			continue
		}
		saved = number(m[3])
		require.InDelta(t, 6.5*(1-math.Pow(0.99, saved)), number(m[4]), 1e-5, "the model differs from that of an undisturbed run")
	}
	require.Equal(t, []string{"4", "3", "4"}, sizes)
	require.GreaterOrEqual(t, saved, 60.0)
}
