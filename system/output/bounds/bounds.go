package bounds

const (
	// MaxExcerpt bounds the data of an answer of a host, and MaxTail the data that servers keep of a
	// run.
	MaxExcerpt, MaxTail = 32 << 10, 16 << 10
	// MaxMarks bounds the marks of an excerpt.
	MaxMarks = 512
	// MaxFates bounds the worlds of a query for the fates of logs.
	MaxFates = 512
	// MaxKept bounds the answer to a KeptFilesQuery for logs, and MaxResults that for results.
	MaxKept, MaxResults = 128, 8
	// MaxOffset keeps sums of offsets from overflowing.
	MaxOffset = 1 << 60
	// MaxPoints bounds the points of a series, and Kinds is the number of its quantities.
	MaxPoints, Kinds = 1000, 5
	// NoValue stands for a quantity that is unknown at a point.
	NoValue = -1
)
