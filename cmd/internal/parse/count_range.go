package parse

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
)

// CountRange is the value of a flag that takes a number, or MIN:MAX.
type CountRange struct{ Min, Max uint32 }

// ReadCountRange is the Reader of a CountRange.
func ReadCountRange(text string) (clean, warning string, err error) {
	read := IntegerReader(0, math.MaxUint32)
	from, to, isRange := strings.Cut(text, ":")
	if !isRange {
		return read(text)
	}
	least, firstWarning, err1 := read(from)
	most, secondWarning, err2 := read(to)
	if err1 != nil || err2 != nil {
		return "", "", errors.New("give a number, or a range as MIN:MAX, such as 2:4")
	}
	return least + ":" + most, cmp.Or(firstWarning, secondWarning), nil
}

// Set implements pflag.Value.
func (r *CountRange) Set(text string) error {
	clean, _, err := ReadCountRange(text)
	if err != nil {
		return err
	}
	from, to, _ := strings.Cut(clean, ":")
	least, _ := strconv.ParseUint(from, 10, 32) // ReadCountRange has validated both numbers
	most, _ := strconv.ParseUint(cmp.Or(to, from), 10, 32)
	if least > most {
		return fmt.Errorf("the minimum is above the maximum: use %d:%d", most, least)
	}
	*r = CountRange{uint32(least), uint32(most)}
	return nil
}

// IsRange reports whether r allows more than one number.
func (r *CountRange) IsRange() bool { return r.Min < r.Max }

func (r *CountRange) String() string {
	if r.IsRange() {
		return fmt.Sprintf("%d:%d", r.Min, r.Max)
	}
	return fmt.Sprint(r.Min)
}

// Type implements pflag.Value. It returns uint32, the type that these flags had when released.
func (*CountRange) Type() string { return "uint32" }
