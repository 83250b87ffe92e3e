package parse

import (
	"cmp"
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"slices"
	"strings"
	"time"

	"muster/cmd/internal/render"
)

const day = 24 * time.Hour

// units has the names of each unit of time.
var units = map[time.Duration][]string{
	time.Nanosecond:  {"ns"},
	time.Microsecond: {"us", "µs", "μs"},
	time.Millisecond: {"ms", "msec", "msecs", "millisecond", "milliseconds"},
	time.Second:      {"s", "sec", "secs", "second", "seconds"},
	time.Minute:      {"m", "min", "mins", "minute", "minutes"},
	time.Hour:        {"h", "hr", "hrs", "hour", "hours"},
	day:              {"d", "day", "days"},
	7 * day:          {"w", "wk", "week", "weeks"},
	365 * day:        {"y", "yr", "year", "years"},
}

var (
	durationTerm = lazily(`^(\d+(?:\.\d*)?|\.\d+) ?(\pL*)(?:,? ?)`)
	// slurmHours and slurmDays capture days, hours, minutes and seconds; the days of slurmHours are
	// always empty. twoFields (1:30) and capitalM (5M) match ambiguous forms, which are refused.
	slurmHours = lazily(`^()(\d+):(\d\d?):(\d\d?)$`)
	slurmDays  = lazily(`^(\d+)-(\d\d?)(?::(\d\d?)(?::(\d\d?))?)?$`)
	twoFields  = lazily(`^(\d+):(\d\d?)$`)
	capitalM   = lazily(`^([\d.]+) ?M$`)

	errNoDuration = errors.New("give a duration, such as 10s, 5min or 7d")
)

// Duration parses a sum of numbers with units, such as 1h30m or "2 days", or one of Slurm's forms
// HOURS:MINUTES:SECONDS and DAYS-HOURS[:MINUTES[:SECONDS]].
func Duration(text string) (time.Duration, error) {
	text = tidy(text)
	if d, err := time.ParseDuration(text); err == nil {
		return d, nil
	}
	if len(text) > maxNumber {
		return 0, errNoDuration
	}
	if m := capitalM().FindStringSubmatch(text); m != nil {
		return 0, fmt.Errorf("the unit M can mean minutes or months; write %smin, or specify the duration in days", m[1])
	}
	if m := twoFields().FindStringSubmatch(text); m != nil {
		return 0, fmt.Errorf("this can mean minutes and seconds, or hours and minutes; write %sm%ss or %[1]sh%[2]sm", m[1], m[2])
	}
	if commaForm().MatchString(text) {
		return 0, errDecimalComma
	}
	for _, form := range []*regexp.Regexp{slurmHours(), slurmDays()} {
		if m := form.FindStringSubmatch(text); m != nil {
			// The leading zeros turn an absent field into 0.
			return sumTerms(fmt.Sprintf("0%sd0%sh0%sm0%ss", m[1], m[2], m[3], m[4]))
		}
	}
	if positive, negative := strings.CutPrefix(text, "-"); negative {
		d, err := sumTerms(strings.ToLower(positive))
		return -d, err
	}
	return sumTerms(strings.ToLower(strings.TrimPrefix(text, "+")))
}

// sumTerms adds up one or more numbers with units in lower case.
func sumTerms(text string) (time.Duration, error) {
	sum := new(big.Rat)
	for {
		m := durationTerm().FindStringSubmatch(text)
		if m == nil {
			return 0, errNoDuration
		}
		text = text[len(m[0]):]
		number, unitName := m[1], m[2]
		n, ok := decimal(number)
		switch unit := unitOf(unitName); {
		case unitName == "" && text == "":
			return 0, fmt.Errorf("%s has no unit; write %[1]ss for seconds, or %[1]sm for minutes", number)
		case unitName == "mo" || strings.HasPrefix(unitName, "mon"):
			return 0, errors.New("months differ in length; specify the duration in days, such as 30d")
		case !ok || unit == 0:
			return 0, errNoDuration
		default:
			sum.Add(sum, n.Mul(n, big.NewRat(int64(unit), 1)))
		}
		if text == "" {
			break
		}
	}
	ns := new(big.Int).Quo(sum.Num(), sum.Denom())
	if !ns.IsInt64() {
		return 0, errors.New("give a duration of at most 292 years")
	}
	return time.Duration(ns.Int64()), nil
}

// unitOf returns 0 for an unknown name.
func unitOf(name string) time.Duration {
	for unit, names := range units {
		if slices.Contains(names, name) {
			return unit
		}
	}
	return 0
}

// isNever reports whether a text switches a time limit off, in Muster's or Slurm's words.
func isNever(text string) bool {
	return slices.Contains([]string{"never", "unlimited", "infinite"}, Word(text))
}

// ReadDuration is the Reader of durations.
func ReadDuration(text string) (clean, warning string, err error) {
	d, err := Duration(text)
	return d.String(), "", err
}

// ReadDurationOrNever is ReadDuration for a value whose 0 means never.
func ReadDurationOrNever(text string) (clean, warning string, err error) {
	if isNever(text) {
		text = "0"
	}
	return ReadDuration(text)
}

// leastGrace is what a grace period of 0 stands for. Servers read 0 as the default, and accept no
// shorter grace period for a world.
const leastGrace = 100 * time.Millisecond

// ReadGrace is ReadDuration for the time that ranks have to exit.
func ReadGrace(text string) (clean, warning string, err error) {
	d, err := Duration(text)
	return cmp.Or(d, leastGrace).String(), "", err
}

// explained returns err if it is a specific error of Duration, and otherwise advice as an error.
func explained(err error, advice string) error {
	if err == nil || errors.Is(err, errNoDuration) {
		return errors.New(advice)
	}
	return err
}

// Backoff parses FIRST-LONGEST, or one duration for both.
func Backoff(text string) (first, longest time.Duration, err error) {
	from, to, isRange := strings.Cut(text, "-")
	isSlurm := slurmDays().MatchString(tidy(text)) && strings.Contains(to, ":") // 1-12:00 is one duration, not a range.
	if !isRange || isSlurm {
		from, to = text, text
	}
	first, err1 := Duration(from)
	longest, err2 := Duration(to)
	err = cmp.Or(err1, err2)
	if err != nil || first < 0 || first > longest {
		err = explained(err, "give the first and the longest pause, such as 1s-5m, or 0s for none")
		return 0, 0, Usagef("--backoff %q: %w", text, err)
	}
	return first, longest, nil
}

// Timeout is a flag for a timeout of a world. 0 leaves it to the cluster's settings.
type Timeout struct {
	Ns         int64
	AllowNever bool
	IsGrace    bool // 0 is allowed, as by ReadGrace
}

func (t *Timeout) String() string {
	if t.Ns == 0 {
		return ""
	}
	return render.TimeoutText(t.Ns)
}

func (t *Timeout) Type() string { return "duration" }

func (t *Timeout) Set(text string) error {
	if t.AllowNever && isNever(text) {
		t.Ns = -1 // never
		return nil
	}
	duration, err := Duration(text)
	if t.IsGrace {
		duration = cmp.Or(duration, leastGrace)
	}
	if err != nil || duration <= 0 {
		advice := "give a duration above 0, such as 3s"
		if t.AllowNever {
			advice += ", or never"
		}
		return explained(err, advice)
	}
	t.Ns = int64(duration)
	return nil
}
