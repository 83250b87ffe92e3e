package lookup

import (
	"fmt"
	"strings"

	"muster/cmd/internal/parse"
)

// maxNamedTasks bounds the tasks of ranges, since each is looked up within one --timeout.
const maxNamedTasks = 2000

// ArrayOfRange returns the 3 of an id such as 3_[4-9%2], as which squeue lists waiting tasks.
func ArrayOfRange(arg string) (number string, isRange bool) {
	number, rest, _ := strings.Cut(arg, "_[")
	return number, isDigits(number) && strings.HasSuffix(rest, "]")
}

// ExpandRanges replaces each argument such as 3_[4-5] by its tasks, 3_4 and 3_5.
func ExpandRanges(args []string) (expanded []string, _ error) {
	tasks := 0
	for _, arg := range args {
		number, isRange := ArrayOfRange(arg)
		if !isRange {
			expanded = append(expanded, arg)
			continue
		}
		array, err := parse.Array(strings.TrimPrefix(arg, number+"_"))
		if err != nil {
			return nil, parse.Usagef("%.80q is not a range of tasks: use a form such as %.20s_[4-9]", arg, number)
		}
		for _, r := range array.Ranges {
			for index := uint64(r.First); index <= uint64(r.Last); index += uint64(r.Step) {
				expanded = append(expanded, fmt.Sprint(number, "_", index))
				tasks++
				if tasks > maxNamedTasks {
					return nil, parse.Usagef("%.80q: more than %d tasks; "+
						"specify the whole array as %.20s, or stop the tasks with 'muster scancel'",
						arg, maxNamedTasks, number)
				}
			}
		}
	}
	return expanded, nil
}
