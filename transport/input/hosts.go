package input

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
)

const (
	// maxHosts bounds a list after its ranges are expanded.
	maxHosts = 1 << 18
	// maxEntry bounds each host of an entry with ranges, in bytes.
	maxEntry = 512
)

var (
	listEntry = lazily(`(?:\[[^][]*\]|[^,;\s\pZ])+`)
	// hostRanges does not match an IPv6 address in brackets.
	hostRanges = lazily(`\[[0-9, -]+\]`)
)

// Entries splits a list at commas, semicolons and white space, except within brackets.
func Entries(list string) []string { return listEntry().FindAllString(list, -1) }

// Hosts returns the entries of a list, and expands ranges as Slurm writes them: "v[01-03,7]:80".
func Hosts(list string) (hosts []string, err error) {
	for _, entry := range Entries(list) {
		expanded, err := expand(entry, maxHosts-len(hosts))
		if err != nil {
			return nil, fmt.Errorf("%.80q: %w", entry, err)
		}
		hosts = append(hosts, expanded...)
	}
	return hosts, nil
}

var (
	errTooMany = fmt.Errorf("give at most %d hosts", maxHosts)
	errTooLong = fmt.Errorf("give names of at most %d bytes", maxEntry)
)

// expand returns the hosts of one entry, unless they are more than most.
func expand(entry string, most int) ([]string, error) {
	ranges, texts := hostRanges().FindAllString(entry, -1), hostRanges().Split(entry, -1)
	hosts := texts[:1]
	for i, list := range ranges {
		numbers, err := expandRanges(strings.Trim(list, "[]"), most/len(hosts))
		if err != nil {
			return nil, err
		}
		var longer []string
		for _, host := range hosts {
			for _, number := range numbers {
				if len(host)+len(number)+len(texts[i+1]) > maxEntry {
					return nil, errTooLong
				}
				longer = append(longer, host+number+texts[i+1])
			}
		}
		hosts = longer
	}
	return hosts, nil
}

// expandRanges returns the numbers of a list such as "01-03,7". Each has as many digits as the
// first of its range, or more.
func expandRanges(list string, most int) (numbers []string, err error) {
	for part := range strings.SplitSeq(list, ",") {
		from, to, isRange := strings.Cut(part, "-")
		if from, to = strings.TrimSpace(from), strings.TrimSpace(to); !isRange {
			to = from
		}
		first, err1 := strconv.ParseUint(from, 10, 64)
		last, err2 := strconv.ParseUint(to, 10, 64)
		if err1 != nil || err2 != nil || last < first || len(from) > maxEntry {
			return nil, fmt.Errorf("%.40q is not an ascending range; write it as Slurm does, such as node[1-4,7]", part)
		}
		if last-first >= uint64(max(most-len(numbers), 0)) {
			return nil, errTooMany
		}
		for i := range last - first + 1 {
			numbers = append(numbers, fmt.Sprintf("%0*d", len(from), first+i))
		}
	}
	return numbers, nil
}

// lazily compiles an expression at its first use, since most processes need few of them.
func lazily(expression string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expression) })
}
