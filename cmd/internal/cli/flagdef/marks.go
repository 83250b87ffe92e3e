package flagdef

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/spf13/pflag"
)

// A Mark is a fact about a flag, such as its group in the help. A declaration takes marks after the
// usage, and stores them as annotations of the flag.
type Mark struct {
	Name     string
	position int
}

// At returns a copy of the mark with a position, by which Flags sorts the marked flags.
func (m Mark) At(position int) Mark {
	m.position = position
	return m
}

// IsOn reports whether a flag has the mark. The flag may be nil.
func (m Mark) IsOn(flag *pflag.Flag) bool {
	return flag != nil && flag.Annotations[m.Name] != nil
}

// Flags returns the flags that have the mark, ordered by position and then by declaration.
func (m Mark) Flags(all *pflag.FlagSet) (marked []*pflag.Flag) {
	wasSorted := all.SortFlags
	all.SortFlags = false // VisitAll then follows the order of declaration
	all.VisitAll(func(flag *pflag.Flag) {
		if m.IsOn(flag) {
			marked = append(marked, flag)
		}
	})
	all.SortFlags = wasSorted
	slices.SortStableFunc(marked, func(a, b *pflag.Flag) int { return cmp.Compare(m.positionOf(a), m.positionOf(b)) })
	return marked
}

// FirstGiven returns the first marked flag that the user has given, in the order of Flags, or nil.
func (m Mark) FirstGiven(all *pflag.FlagSet) *pflag.Flag {
	for _, flag := range m.Flags(all) {
		if flag.Changed {
			return flag
		}
	}
	return nil
}

func (m Mark) positionOf(flag *pflag.Flag) int {
	position, _ := strconv.Atoi(flag.Annotations[m.Name][0]) // setMarks wrote a number
	return position
}

func setMarks(flags *pflag.FlagSet, name string, marks []Mark) {
	for _, m := range marks {
		_ = flags.SetAnnotation(name, m.Name, []string{strconv.Itoa(m.position)}) // the flag exists
	}
}
