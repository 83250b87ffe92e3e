// Package netns makes a network of machines out of Linux network namespaces. Each machine has a
// wire to a bridge in a further namespace, where the clients run. No route leads out, and the
// network of the real machine stays as it is. It needs root and iproute2.
package netns
