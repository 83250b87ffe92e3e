package slurm

import (
	"cmp"
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// This file reads the values of --dependency, --signal, --export, --open-mode, --distribution
// and --time.

// The kinds of dependency that Muster has.
const (
	AfterStart = "after"
	AfterOK    = "afterok"
	AfterAny   = "afterany"
	AfterNotOK = "afternotok"
	Singleton  = "singleton"
)

// A Dependency is one condition of --dependency. Job is an id such as 7 or 7_4, unless Kind is
// Singleton.
type Dependency struct{ Kind, Job string }

// ParseDependencies reads a list such as "afterok:7:8,singleton".
func ParseDependencies(list string) (all []Dependency, _ error) {
	if strings.Contains(list, "?") {
		return nil, errors.New("? is not supported, since a job waits for all its dependencies: join them with a comma")
	}
	isID := regexp.MustCompile(`^\d+(_\d+)?$`).MatchString
	for item := range strings.FieldsFuncSeq(strings.ToLower(list), func(r rune) bool { return r == ',' }) {
		kind, jobs, _ := strings.Cut(item, ":")
		switch {
		case item == Singleton:
			all = append(all, Dependency{Kind: Singleton})
			continue
		case isID(item) && len(all) > 0 && all[len(all)-1].Kind != Singleton: // as in afterok:7,8
			kind, jobs = all[len(all)-1].Kind, item
		case isID(item):
			kind, jobs = AfterAny, item
		case kind == AfterStart && strings.Contains(jobs, "+"):
			return nil, errors.New("a delay such as after:7+10 is not supported: omit it, or use --begin")
		case !slices.Contains([]string{AfterStart, AfterOK, AfterAny, AfterNotOK}, kind):
			return nil, errors.New("the supported dependency types are after, afterok, afterany, afternotok and singleton")
		}
		for job := range strings.SplitSeq(jobs, ":") {
			job = strings.TrimSuffix(job, "_*") // 7_* means the whole array 7
			if !isID(job) {
				return nil, errors.New("specify job IDs, such as afterok:7:8; 'sbatch --parsable' prints only the ID")
			}
			all = append(all, Dependency{kind, job})
		}
	}
	return all, nil
}

// A Warning is the value of --signal.
type Warning struct {
	Signal   string // a name or a number
	Before   time.Duration
	ToScript bool
}

// ParseWarning reads [B:]SIGNAL[@SECONDS]. B signals the script. Slurm's prefix R is ignored.
func ParseWarning(text string) (Warning, error) {
	m := regexp.MustCompile(`^(?:([RB]{1,2}):)?(\w+)(?:@(\d{1,5}))?$`).FindStringSubmatch(strings.ToUpper(text))
	if m == nil {
		return Warning{}, errors.New("give a signal and the seconds before the time limit, such as USR1@90 or B:USR1@90")
	}
	seconds, _ := strconv.Atoi(cmp.Or(m[3], "60"))
	return Warning{Signal: m[2], Before: time.Duration(seconds) * time.Second, ToScript: strings.Contains(m[1], "B")}, nil
}

// Export is the value of --export.
type Export struct {
	// All exports the whole environment. Named has the variables that the list names one by one.
	All   bool
	Named map[string]string
}

// ParseExport reads a list such as "ALL,A,B=2". lookUp is like os.LookupEnv. As under Slurm, a name
// without a variable is skipped, and quotes protect a comma and stay in the value.
func ParseExport(list string, lookUp func(string) (string, bool)) Export {
	e := Export{All: list == "", Named: map[string]string{}}
	for _, item := range regexp.MustCompile(`(?:"[^"]*"|'[^']*'|[^,])+`).FindAllString(list, -1) {
		name, value, isSet := strings.Cut(item, "=")
		if !isSet {
			e.All = e.All || strings.EqualFold(name, "ALL")
			value, isSet = lookUp(name)
		}
		if isSet && name != "" {
			e.Named[name] = value
		}
	}
	return e
}

// Appends reads --open-mode.
func (settings Settings) Appends() (bool, error) {
	s, isGiven := settings.Last("open-mode")
	mode := strings.ToLower(s.Value)
	if isGiven && !strings.HasPrefix(mode, "a") && !strings.HasPrefix(mode, "t") {
		return false, s.Errorf("give append or truncate")
	}
	return strings.HasPrefix(mode, "a"), nil
}

// KeepsEarlierAttempts reports whether the output files of an attempt must keep what earlier
// attempts have written. mode is the value of --open-mode, or empty.
func KeepsEarlierAttempts(attempt int, mode string) bool { return attempt > 1 && mode == "" }

// The names of the output file of a script without --output.
const DefaultOutput, DefaultArrayOutput = "slurm-%j.out", "slurm-%A_%a.out"

// IsCyclic reads --distribution. Only its first level is about nodes; the others bind processors.
func (settings Settings) IsCyclic() (bool, error) {
	s, _ := settings.Last("distribution")
	levels, _, _ := strings.Cut(strings.ToLower(s.Value), ",")
	switch method, _, _ := strings.Cut(levels, ":"); method {
	case "", "*", "block", "pack", "nopack":
		return false, nil
	case "cyclic":
		return true, nil
	}
	return false, s.Errorf("Muster supports only the block and cyclic distributions: specify one of them")
}

// TimeLimit reads --time; 0 = none.
func (settings Settings) TimeLimit() (time.Duration, error) {
	s, isGiven := settings.Last("time")
	if !isGiven {
		return 0, nil
	}
	limit, err := ParseTime(strings.TrimSpace(s.Value))
	if err != nil {
		return 0, s.Errorf("%w", err)
	}
	return limit, nil
}
