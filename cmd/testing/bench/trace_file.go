package main

import (
	"cmp"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

// columns are those that a trace needs. The first two are in seconds.
var columns = [3]string{"submission_time", "duration", "num_gpu"}

// parseTrace returns the jobs of a CSV text in the order of their arrivals, which begin at 0. It
// skips the lines above the header, and takes the separator from that.
func parseTrace(text string) ([]job, error) {
	if strings.ContainsRune(text, 0) {
		return nil, errors.New("it is binary or UTF-16; save it as CSV in UTF-8")
	}
	lines := strings.Split(strings.NewReplacer("\ufeff", "", "\r\n", "\n", "\r", "\n").Replace(text), "\n")
	for i, line := range lines {
		for _, separator := range ",;\t| " {
			header, _ := newReader(strings.ToLower(line), separator).Read() // a title need not be valid CSV
			var at [len(columns)]int
			for c, name := range columns {
				at[c] = slices.IndexFunc(header, func(cell string) bool { return strings.TrimSpace(cell) == name })
			}
			if !slices.Contains(at[:], -1) {
				clear(lines[:i+1]) // the others keep their numbers
				return parseRows(newReader(strings.Join(lines, "\n"), separator), len(header), at)
			}
		}
	}
	return nil, fmt.Errorf("no line names the columns %s; add a header, with commas, semicolons or tabs", strings.Join(columns[:], ", "))
}

func newReader(text string, separator rune) *csv.Reader {
	r := csv.NewReader(strings.NewReader(text))
	r.Comma, r.FieldsPerRecord, r.TrimLeadingSpace = separator, -1, separator != '\t'
	return r
}

// parseRows reads rows of some width. at has the index of each of the columns.
func parseRows(r *csv.Reader, width int, at [len(columns)]int) (trace []job, _ error) {
	least, most := [...]float64{0, 0, 1}, [...]float64{math.MaxUint32, year.Seconds(), mostGPUs}
	for row, err := r.Read(); !errors.Is(err, io.EOF); row, err = r.Read() {
		if err != nil {
			return nil, err
		}
		if strings.TrimSpace(strings.Join(row, "")) == "" || strings.EqualFold(row[0], "total") { // spreadsheets add both
			continue
		}
		line, _ := r.FieldPos(0)
		if len(row) != width {
			return nil, fmt.Errorf("line %d has %d cells, and the header has %d; correct or remove it", line, len(row), width)
		}
		var values [len(columns)]float64
		for c, name := range columns {
			x, err := strconv.ParseFloat(strings.TrimSpace(row[at[c]]), 64)
			if values[c] = x; err != nil || x != math.Trunc(x) || x < least[c] || x > most[c] { // 1.234 might mean 1234
				return nil, fmt.Errorf("line %d has the %s %.40q; give a whole number from %.0f to %.0f", line, name, row[at[c]], least[c], most[c])
			}
		}
		arrives, work := time.Duration(values[0])*time.Second, time.Duration(values[1])*time.Second
		trace = append(trace, job{arrives: arrives, work: work, gpus: int(values[2])})
	}
	if len(trace) == 0 {
		return nil, errors.New("it has no jobs below its header")
	}
	slices.SortFunc(trace, func(a, b job) int {
		return cmp.Or(cmp.Compare(a.arrives, b.arrives), cmp.Compare(a.work, b.work), a.gpus-b.gpus)
	})
	for i := range slices.Backward(trace) {
		trace[i].arrives -= trace[0].arrives
	}
	return trace, nil
}
