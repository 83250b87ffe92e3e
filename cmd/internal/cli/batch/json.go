package batch

import (
	"bufio"
	"encoding/json"
	"errors"
	"io"
	"iter"
	"strings"
	"time"

	"muster/cmd/internal/cli/specflags"
)

// --json prints jobs in the layout of Slurm 24.11. squeue and scontrol share one form of a job
// (squeue_json.go), and sacct has another (sacct_json.go). Both omit the optional keys for which
// Muster never has a value. The rows are those of the tables, so the servers have already removed
// what the caller may not read of a private job.

// jsonLayout is Slurm's name for the default layout of 24.11.
const jsonLayout = "v0.0.42"

type object = map[string]any

// errNoJSON refuses --json for anything but jobs. It begins like the error of a Slurm that lacks
// the option, because clients such as SkyPilot fall back to text only after those words.
var errNoJSON = errors.New("unrecognized option '--json': only jobs have this format; " +
	"omit the option, or use 'muster hosts -o json' or 'muster status -o json'")

// checkJSONLayout refuses a --json that names another layout.
func (k *call) checkJSONLayout() error {
	s, _ := k.given.Last("json")
	switch strings.TrimPrefix(s.Value, "data_parser/") {
	case "", "latest", jsonLayout:
		return nil
	}
	return s.Errorf("Muster has only the layout %s of Slurm 24.11: omit the value", jsonLayout)
}

// printJSON prints a document with the jobs and some more keys. It holds one job at a time, since
// an array may have a million.
func printJSON(out io.Writer, rows iter.Seq[*jobRow], describe func(*jobRow) object, more object) error {
	w := bufio.NewWriter(out) // its Flush reports the errors of all writes
	_, _ = w.WriteString("{\n  \"jobs\": [")
	separator := "\n    "
	for r := range rows {
		job, _ := json.MarshalIndent(describe(r), "    ", "  ") // each of its types can be encoded
		_, _ = w.WriteString(separator)
		_, _ = w.Write(job)
		separator = ",\n    "
	}
	more["errors"] = []object{}
	more["warnings"] = []object{}
	// Clients choose their parser by this version, so it is that of the layout.
	more["meta"] = object{
		"plugin": object{"type": "", "name": "", "data_parser": "data_parser/" + jsonLayout},
		"slurm":  object{"version": object{"major": "24", "minor": "11", "micro": "0"}, "release": "24.11.0", "cluster": clusterName},
	}
	rest, _ := json.MarshalIndent(more, "", "  ")
	_, _ = w.WriteString("\n  ]," + strings.TrimPrefix(string(rest), "{") + "\n")
	return w.Flush()
}

// A jsonNumber is Slurm's form of a number that may be unset or infinite.
type jsonNumber struct {
	Set      bool  `json:"set"`
	Infinite bool  `json:"infinite"`
	Number   int64 `json:"number"`
}

func numberOf[N int | int64 | uint32 | uint64](n N) jsonNumber {
	return jsonNumber{Set: true, Number: int64(n)}
}

func jsonTime(t time.Time) jsonNumber { return numberOf(unixSeconds(t)) }

// jsonLimit returns the time limit in minutes, rounded up.
func (r *jobRow) jsonLimit() jsonNumber {
	if r.limit == 0 {
		return jsonNumber{Infinite: true}
	}
	return numberOf(int64((r.limit-1)/time.Minute + 1))
}

func (r *jobRow) jsonExit() object {
	status, code, signal := "SUCCESS", numberOf(r.code), jsonNumber{}
	switch {
	case r.signal != 0:
		status, code, signal = "SIGNALED", jsonNumber{}, numberOf(r.signal)
	case r.code != 0:
		status = "ERROR"
	}
	name := strings.TrimPrefix(specflags.Signal(r.signal).Name(), "SIG")
	return object{"status": []string{status}, "return_code": code, "signal": object{"id": signal, "name": name}}
}

// jsonArray returns the number of a row's array, with its one index or the text of several.
func (r *jobRow) jsonArray() (array uint64, index jsonNumber, indexes string) {
	switch len(r.indexes) {
	case 0:
		return 0, jsonNumber{}, ""
	case 1:
		return r.job.Generation, numberOf(r.indexes[0]), ""
	}
	return r.job.Generation, jsonNumber{}, r.taskID()
}
