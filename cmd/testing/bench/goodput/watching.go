package goodput

import (
	"context"
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"muster/cmd/internal/bench/local"
)

//go:embed steps.py
var stepsProgram []byte

// Step is the cost of a step, in seconds. The step itself mostly sleeps, so the processor time
// shows what watching could take from a program that needs the interpreter all the time.
type Step struct{ Duration, Processor float64 }

// TimeStep measures a training without faults under muster run.
func TimeStep(ctx context.Context, muster string, isWatched bool) (s Step, err error) {
	binary, err := filepath.Abs(muster)
	if err != nil {
		return s, err
	}
	err = local.Run(ctx, limit, func(ctx context.Context, g *local.Group) error {
		program, result := filepath.Join(g.Dir, "steps.py"), filepath.Join(g.Dir, "result")
		if err := os.WriteFile(program, stepsProgram, 0o600); err != nil {
			return err
		}
		run := exec.Command(binary, "run", "-n", fmt.Sprint(ranks), fmt.Sprint("--watch-collectives=", isWatched),
			"--", "python3", program, result)
		if err := runToItsEnd(ctx, g, run); err != nil {
			return err
		}
		text, err := os.ReadFile(result)
		if err != nil {
			return err
		}
		_, err = fmt.Sscan(string(text), &s.Duration, &s.Processor)
		return err
	})
	return s, err
}
