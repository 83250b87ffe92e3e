// Package forecasttest makes the leader's forecasts for a state in virtual time, such as that of an
// fsmtest.Pool. Benchmarks use it to measure how often forecasts are right.
package forecasttest
