package render

import "regexp"

// rewordings turn the errors about a spec into the words of `muster submit`. The checks themselves
// must keep their released words, since they run in clients, in servers and in the rules of every
// version. Only errors that a flag of submit can cause are listed. Each pattern spans several
// words, so it cannot match inside a name.
var rewordings = []struct{ pattern, plain string }{
	{`too long for its worlds: (.+), and a world at most`, "too long for its tasks or replicas: $1, and a name at most"},
	{`a host of world (\S+) would run (\d+) procs`, "a host of job $1 would run $2 ranks"},
	{`world (\S+) would have (\d+) places with \d+ procs each`, "job $1 would have $2 groups of ranks"},
	{`(\d+) places: at most`, "$1 groups of ranks: at most"},
	{`changes by whole places: give a number`, "changes by whole hosts: give a --procs-per-host"},
	{`so put more procs on a host`, "so raise --procs-per-host"},
	{`(\d+) procs: the (minimum|product)`, "$1 ranks: the $2"},
	{`of a place share its GPUs: use --gpus in place of`, "on a host share its GPUs: use --gpus instead of"},
	{`use more procs, or an array`, "use more ranks in each, or an array"},
}

// ErrorText returns the text of an error, with all rewordings applied.
func ErrorText(err error) string {
	text := err.Error()
	for _, r := range rewordings {
		text = regexp.MustCompile(r.pattern).ReplaceAllString(text, r.plain)
	}
	return text
}
