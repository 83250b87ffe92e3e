package cli

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// staleUsage is the help of --stale, for commands that read.
const staleUsage = "read from any server without asking the leader; the answer may be outdated"

// exactArgs is cobra.ExactArgs with an error that names the missing arguments.
func exactArgs(names ...string) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		if len(args) != len(names) {
			return fmt.Errorf("give %s (got %d arguments)", strings.Join(names, " and "), len(args))
		}
		return nil
	}
}

// oneWorld accepts a single world name.
func oneWorld(cmd *cobra.Command, args []string) error {
	if err := exactArgs("one world")(cmd, args); err != nil {
		return err
	}
	return checkWorlds(cmd, args)
}

// checkWorlds accepts any number of valid world names.
func checkWorlds(_ *cobra.Command, names []string) error {
	for _, name := range names {
		if _, err := id.ParseWorldID(name); err != nil {
			return &usageError{err}
		}
	}
	return nil
}

// parseWorldOrProc parses WORLD, WORLD/RANK or WORLD[RANK]. Without a rank, rank is nil.
func parseWorldOrProc(arg string) (world string, rank *uint32, err error) {
	if _, err := id.ParseWorldID(arg); err == nil {
		return arg, nil, nil
	}
	proc, err := id.ParseProcArg(arg)
	if err != nil {
		return "", nil, &usageError{err}
	}
	return string(proc.World), &proc.Rank, nil
}

// parseLabels parses key=value pairs and sorts them by key. flag names their origin in errors.
func parseLabels(flag string, pairs []string) ([]*musterv1.Label, error) {
	var labels []*musterv1.Label
	for _, pair := range pairs {
		key, value, ok := strings.Cut(pair, "=")
		if !ok {
			return nil, usagef("%s %q: give key=value", flag, pair)
		}
		if err := id.ValidateLabel(key, value); err != nil {
			return nil, usagef("%s: %w", flag, err)
		}
		labels = append(labels, &musterv1.Label{Key: key, Value: value})
	}
	return sortLabels(flag, labels)
}

// sortLabels sorts labels by key and refuses duplicate keys.
func sortLabels(flag string, labels []*musterv1.Label) ([]*musterv1.Label, error) {
	slices.SortStableFunc(labels, func(a, b *musterv1.Label) int { return strings.Compare(a.GetKey(), b.GetKey()) })
	for i := 1; i < len(labels); i++ {
		if labels[i].GetKey() == labels[i-1].GetKey() {
			return nil, usagef("%s: %q is given twice", flag, labels[i].GetKey())
		}
	}
	return labels, nil
}

// parseShape parses dimensions such as "2,3".
func parseShape(text string) (*musterv1.Shape, error) {
	shape := &musterv1.Shape{}
	for _, part := range strings.Split(text, ",") {
		dim, err := strconv.ParseUint(strings.TrimSpace(part), 10, 32)
		if err != nil || dim == 0 {
			return nil, usagef("--shape %q: give dimensions of at least 1, separated by commas, such as 2,3", text)
		}
		shape.Dims = append(shape.Dims, uint32(dim))
	}
	return shape, nil
}

// worldTimeout is a flag for a timeout of a world. 0 leaves it to the cluster's settings.
type worldTimeout struct {
	ns         int64
	allowNever bool
}

func (t *worldTimeout) String() string {
	if t.ns == 0 {
		return ""
	}
	return timeoutText(t.ns)
}

func (t *worldTimeout) Type() string { return "duration" }

func (t *worldTimeout) Set(text string) error {
	if t.allowNever && text == "never" {
		t.ns = -1
		return nil
	}
	duration, err := time.ParseDuration(text)
	if err != nil || duration <= 0 {
		form := "a duration above 0, such as 3s"
		if t.allowNever {
			form += ", or never"
		}
		return fmt.Errorf("give %s", form)
	}
	t.ns = int64(duration)
	return nil
}
