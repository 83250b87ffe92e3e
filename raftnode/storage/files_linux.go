package storage

import "syscall"

const directFlag = syscall.O_DIRECT

// errBadStructure is how ext4 and XFS report damage to their own records.
const errBadStructure = syscall.EUCLEAN
