// This file sends the reports of the race detector to a file. The linker puts its functions around
// the detector's own. GORACE=log_path would miss each process whose environment is cleared.
#include <fcntl.h>
#include <stdio.h>
#include <unistd.h>

void __real___tsan_init(void *thread, void *processor, void *callback);
void __sanitizer_set_report_fd(void *fd);

// The file is opened before any Go code runs, so a process may change its user or its root later.
void __wrap___tsan_init(void *thread, void *processor, void *callback) {
	__real___tsan_init(thread, processor, callback);

	const int flags = O_WRONLY | O_APPEND | O_CLOEXEC;
	long fd = open(REPORTS, flags);
	if (fd < 0) {
		fd = open(OTHER_REPORTS, flags);
	}
	if (fd < 0) { // A process must not run unwatched.
		perror("cannot open the file for reports of races");
		_exit(66);
	}
	// Low numbers have meanings for keepers and ranks.
	long high = fcntl(fd, F_DUPFD_CLOEXEC, 50);
	if (high >= 0) {
		close(fd);
		fd = high;
	}
	__sanitizer_set_report_fd((void *)fd);
}

// Go calls this for the exit code 0. The detector's own function would sleep for a second.
void __wrap___tsan_fini(void) { _exit(0); }
