package batch

import "errors"

func runAlone(*call) error {
	return errors.New("srun starts steps in a job of 'muster sbatch', and this is none: " +
		"use 'muster shell' for a terminal, or 'muster submit --wait -- PROGRAM'")
}
