package parse

import "muster/fsm/id"

// paddedRank matches the zeros before a rank, as "seq -w" writes them.
var paddedRank = lazily(`([/\[])0+(\d+\]?)$`)

// WorldOrProc parses WORLD, WORLD/RANK or WORLD[RANK]. Without a rank, rank is nil.
func WorldOrProc(arg string) (world string, rank *uint32, err error) {
	if _, err := id.ParseWorldID(arg); err == nil {
		return arg, nil, nil
	}
	proc, err := id.ParseProcArg(paddedRank().ReplaceAllString(arg, "$1$2"))
	if err != nil {
		return "", nil, &UsageError{err}
	}
	return string(proc.World), &proc.Rank, nil
}
