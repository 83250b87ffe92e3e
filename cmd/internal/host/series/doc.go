// Package series records how fast one run of a rank is over time, and what it uses.
//
// The agent takes a Reading every few seconds. Two readings in a row make a span, which has the
// mean of each quantity between them. Old spans are merged, so a run of any age has at most
// maxSpans. The spans are in memory while the run lasts, and package logs keeps their file.
//
//	series.go  turns readings into spans, and thins them
//	steps.go   turns reported steps into a rate
//	points.go  answers the leader's query
//	file.go    stores spans
package series
