package parse

import (
	"fmt"
	"time"

	"muster/cmd/internal/render"
)

// Timeout is a flag for a timeout of a world. 0 leaves it to the cluster's settings.
type Timeout struct {
	Ns         int64
	AllowNever bool
}

func (t *Timeout) String() string {
	if t.Ns == 0 {
		return ""
	}
	return render.TimeoutText(t.Ns)
}

func (t *Timeout) Type() string { return "duration" }

func (t *Timeout) Set(text string) error {
	if t.AllowNever && text == "never" {
		t.Ns = -1
		return nil
	}
	duration, err := time.ParseDuration(text)
	if err != nil || duration <= 0 {
		form := "a duration above 0, such as 3s"
		if t.AllowNever {
			form += ", or never"
		}
		return fmt.Errorf("give %s", form)
	}
	t.Ns = int64(duration)
	return nil
}
