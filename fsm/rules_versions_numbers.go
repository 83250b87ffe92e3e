package fsm

// Gates of version 5.
const (
	// Before, a numbered name that skipped taken numbers had another number than its generation.
	namesHaveTheirGeneration = version5
	// Before, clients looked for a job with a short name, and then submitted.
	rulesGiveShortNames = version5
	// Before, a summary had neither the way of its failure, nor its obstacle, nor its submitter.
	summariesAreTyped = version5
	// Before, the failure of a private program did not say that it had run out of memory.
	lackOfMemoryIsPublic = version5
)
