package bounds

import (
	"cmp"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// CompareKept orders files by world, rank and time. The shorter name comes first, so that task 9
// precedes task 10. Either may be nil, which precedes all files.
func CompareKept(a, b *musterv1.KeptFiles) int {
	return cmp.Or(
		cmp.Compare(len(a.GetWorld()), len(b.GetWorld())), cmp.Compare(a.GetWorld(), b.GetWorld()),
		cmp.Compare(a.GetRank(), b.GetRank()), cmp.Compare(a.GetGeneration(), b.GetGeneration()),
		cmp.Compare(a.GetWrittenUnixMs(), b.GetWrittenUnixMs()),
	)
}

// FirstKept sorts files, and returns those that an answer to q has room for.
func FirstKept(q *musterv1.KeptFilesQuery, files []*musterv1.KeptFiles) []*musterv1.KeptFiles {
	files = slices.DeleteFunc(files, func(f *musterv1.KeptFiles) bool {
		isOtherWorld := q.World != "" && f.GetWorld() != q.World
		isOtherRank := q.Rank != nil && f.GetRank() != *q.Rank
		return isOtherWorld || isOtherRank || CompareKept(f, q.From) < 0
	})
	slices.SortStableFunc(files, CompareKept)
	if q.Results {
		return files[:min(len(files), MaxResults)]
	}
	return files[:min(len(files), MaxKept)]
}
