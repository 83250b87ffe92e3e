package goodput

import (
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"time"
)

const (
	ranks     = 2
	saveEvery = 50
	// hangEvery is the number of faults among which one is a hang.
	hangEvery = 3
)

//go:embed train.py
var program []byte

// Plan is the course of a training.
type Plan struct {
	Steps     int           `json:"steps"`
	SaveEvery int           `json:"save_every"`
	Faults    []Fault       `json:"faults"`
	HangAfter time.Duration `json:"-"`
}

// Fault is a crash or a hang of a rank, when that first reaches a step.
type Fault struct {
	Step  int  `json:"step"`
	Rank  int  `json:"rank"`
	Hangs bool `json:"hangs"`
}

// NewPlan draws a plan with one fault in the second half of each stretch of steps.
func NewPlan(seed uint64, faults, stretch int, hangAfter time.Duration) Plan {
	random := rand.New(rand.NewPCG(seed, 0))
	p := Plan{Steps: faults * stretch, SaveEvery: saveEvery, HangAfter: hangAfter}
	for i := range faults {
		step := (i+1)*stretch - random.IntN(stretch/2)
		p.Faults = append(p.Faults, Fault{Step: step, Rank: random.IntN(ranks), Hangs: i%hangEvery == 1})
	}
	return p
}

// install writes the program and the plan to a directory, and returns the arguments of Python.
func (p Plan) install(dir string, timeout time.Duration) ([]string, error) {
	encoded, err := json.Marshal(p)
	if err != nil {
		return nil, err
	}
	path := filepath.Join(dir, "train.py")
	err = errors.Join(os.WriteFile(path, program, 0o600), os.WriteFile(filepath.Join(dir, "plan.json"), encoded, 0o600))
	return []string{path, dir, fmt.Sprint(timeout.Seconds())}, err
}

// Result is the measurement of one training, in seconds.
type Result struct {
	Attempts int
	// Whole includes the other times. Saves, hangs and restarts are the rest.
	Whole, Useful, Repeated float64
	// FirstStart is the time before the first step.
	FirstStart float64
	// Load is the load average of the last five minutes. Starts take longer on a busy machine.
	Load float64
}

// measure reads the journal in a directory. Each line has a step, its beginning and its end. Step 0
// is the start of an attempt.
func (p Plan) measure(dir string) (r Result, _ error) {
	journal, err := os.ReadFile(filepath.Join(dir, "journal"))
	if err != nil {
		return r, err
	}
	var origin float64
	took := map[int]float64{}
	for line := range strings.Lines(string(journal)) {
		var step int
		var from, to float64
		if _, err := fmt.Sscan(line, &step, &from, &to); err != nil {
			return r, fmt.Errorf("read the line %q of the journal: %w", line, err)
		}
		if r.Attempts == 0 {
			origin = from
		}
		if step == 0 {
			r.Attempts++
			continue
		}
		if len(took) == 0 {
			r.FirstStart = from - origin
		}
		r.Repeated += took[step]
		r.Useful += to - from - took[step]
		r.Whole = to - origin
		took[step] = to - from
	}
	if len(took) != p.Steps {
		return r, fmt.Errorf("the training has made %d of its %d steps", len(took), p.Steps)
	}
	return r, nil
}
