// Package smallfile reads text that should be small: tokens, secrets, certificates and options.
//
// A wrong path may lead to a huge file or to /dev/zero, so every read has a bound. Editors and
// shells on Windows add a byte order mark or write UTF-16, so Text undoes both. Pipes work, as in
// --secret-file <(command), but only once: see IsPipe.
//
// It imports only the standard library, so that the Go SDK and the commands can share it.
package smallfile
