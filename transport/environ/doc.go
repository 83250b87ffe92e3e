// Package environ lists the variables that are only valid where they were set: in one login, one
// MPI process or one rank. Submitters leave them behind, and agents keep them from ranks.
//
// The Python package has a copy of the lists, which a test compares.
package environ
