package batch

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"muster/cmd/internal/parse"
)

// Slurm writes dates in local time, in the form that SLURM_TIME_FORMAT chooses:
//
//	unset or standard     2026-12-30T07:28:44
//	relative              07:28:44 today, and "Ystday 07:28" a day later
//	a text with %         as strftime(3) does in the C locale

const (
	timeFormatVariable = "SLURM_TIME_FORMAT"
	stampLayout        = "2006-01-02T15:04:05"
	maxTimeFormat      = 31 // bytes, as in Slurm
)

// formatStamp returns a date, or a word if it is zero.
func formatStamp(t time.Time, ifZero string) string {
	format := os.Getenv(timeFormatVariable)
	switch {
	case t.IsZero():
		return ifZero
	case format == "relative":
		return formatRelative(t, time.Now())
	case isTimePattern(format):
		return strftime(t, format)
	}
	return t.Format(stampLayout)
}

func isTimePattern(format string) bool {
	return strings.Contains(format, "%") && len(format) <= maxTimeFormat
}

// noteTimeFormat says so if the variable has no effect. As under Slurm, the command goes on.
func (k *call) noteTimeFormat() {
	format := os.Getenv(timeFormatVariable)
	isWord := format == "" || format == "standard" || format == "relative"
	if !isWord && !isTimePattern(format) {
		k.notef("%s=%.80q has no effect: use standard, relative, or a strftime format of at most %d bytes",
			timeFormatVariable, format, maxTimeFormat)
	}
}

// noteZone says so if TZ is not understood. Most calls of srun have no date, and their notes would
// fill a job's log.
func (k *call) noteZone() {
	warning := parse.ZoneWarning()
	if warning != "" && (k.cmd.Name() != "srun" || k.given.Has("test-only")) {
		k.notef("warning: %s", warning)
	}
}

func formatRelative(t, now time.Time) string {
	switch days := t.YearDay() - now.YearDay(); {
	case t.Year() != now.Year():
		return t.Format("2 Jan 2006")
	case days == -1:
		return t.Format("Ystday 15:04")
	case days == 0:
		return t.Format(time.TimeOnly)
	case days == 1:
		return t.Format("Tomorr 15:04")
	case days > 1 && days < 7:
		return t.Format("Mon 15:04")
	}
	return t.Format("2 Jan 15:04")
}

// strftime expands a format with the flags -, _, 0 and ^. It copies an unknown conversion.
func strftime(t time.Time, format string) string {
	var out strings.Builder
	for {
		before, after, _ := strings.Cut(format, "%")
		rest := strings.TrimLeft(after, "-_0^EO") // E and O change nothing in the C locale
		if rest == "" {
			return out.String() + format
		}
		flags := strings.TrimSuffix(after, rest)
		text := convertTime(t, rest[0])
		if text == "" {
			out.WriteString(before + "%" + flags + rest[:1])
		} else {
			out.WriteString(before + withTimeFlags(text, flags))
		}
		format = rest[1:]
	}
}

func withTimeFlags(text, flags string) string {
	number, err := strconv.ParseUint(strings.TrimSpace(text), 10, 64)
	switch isNumber := err == nil; {
	case isNumber && strings.Contains(flags, "-"):
		return fmt.Sprint(number)
	case isNumber && strings.Contains(flags, "_"):
		return fmt.Sprintf("%*d", len(text), number)
	case isNumber && strings.Contains(flags, "0"):
		return fmt.Sprintf("%0*d", len(text), number)
	case strings.Contains(flags, "^"):
		return strings.ToUpper(text)
	}
	return text
}

// timeLayouts has the conversions of strftime for which package time has a layout.
var timeLayouts = [256]string{
	'a': "Mon", 'A': "Monday", 'b': "Jan", 'B': "January", 'c': time.ANSIC, 'd': "02", 'D': "01/02/06", 'e': "_2",
	'F': time.DateOnly, 'h': "Jan", 'H': "15", 'I': "03", 'j': "002", 'm': "01", 'M': "04", 'n': "\n", 'p': "PM", 'P': "pm",
	'r': "03:04:05 PM", 'R': "15:04", 'S': "05", 't': "\t", 'T': time.TimeOnly, 'x': "01/02/06", 'X': time.TimeOnly,
	'y': "06", 'Y': "2006", 'z': "-0700", 'Z': "MST", '%': "%",
}

// convertTime returns the text of one conversion; empty if there is none with that letter.
func convertTime(t time.Time, letter byte) string {
	twoDigits := func(n int) string { return fmt.Sprintf("%02d", n) }
	yearOfWeek, week := t.ISOWeek()
	sinceSunday := int(t.Weekday())
	sinceMonday := (sinceSunday + 6) % 7
	switch letter {
	case 's':
		return fmt.Sprint(unixSeconds(t))
	case 'k':
		return fmt.Sprintf("%2d", t.Hour())
	case 'l':
		return fmt.Sprintf("%2s", t.Format("3"))
	case 'u':
		return fmt.Sprint(sinceMonday + 1)
	case 'w':
		return fmt.Sprint(sinceSunday)
	case 'C':
		return twoDigits(t.Year() / 100)
	case 'G':
		return fmt.Sprint(yearOfWeek)
	case 'g':
		return twoDigits(yearOfWeek % 100)
	case 'V':
		return twoDigits(week)
	case 'U':
		return twoDigits((t.YearDay() + 6 - sinceSunday) / 7)
	case 'W':
		return twoDigits((t.YearDay() + 6 - sinceMonday) / 7)
	}
	return t.Format(timeLayouts[letter])
}
