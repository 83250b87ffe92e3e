// Package setup has the commands that configure an installed machine as a server or a host, and
// start its systemd service. A package or deploy/systemd/install.sh has already created the users,
// the units and the files in /etc/muster.
//
// Both commands can be repeated. They edit only the settings that the caller names, and print each
// change. Once a service has state, changing an existing value requires --force. They never restart
// a running service, since that could cost a quorum or end the shells of users.
//
// They change the files that administrators edit too: see env_file.go and yaml_file.go. A file of
// their own would override those edits, such as the peers that a runbook sets in server.yaml. The
// previous release would not read it, so going back would lose settings such as --fence-gpus.
//
// machine.go has the access to the system, so that tests can replace it.
package setup
