// Package archive writes and reads the frozen copy of a directory: a tar file, compressed with
// gzip.
//
// Scan and Listing.Pack make an archive at the submitter. Servers Check it, and hosts Unpack it.
// All of them apply the same rules (rules.go), so a host can unpack what a server has accepted.
// Archives are untrusted: reading one takes bounded memory, and time in proportion to its declared
// sizes.
package archive
