// Package smallfile reads text that should be small: tokens, secrets, certificates and options.
//
// A wrong path may lead to a huge file or to /dev/zero, so every read has a bound. Pipes work, as
// in --secret-file <(command), but only once: see IsPipe.
//
// A text is in UTF-8, unless it begins with the byte order mark of UTF-16, as shells on Windows
// write it. No other encoding is guessed: see Text.
//
// It imports no other package of Muster, so that the Go SDK and the commands can share it.
package smallfile
