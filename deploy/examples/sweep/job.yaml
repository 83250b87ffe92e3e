# A hundred trials, of which at most eight run at once. All hosts must share this directory.
command: ${PYTHON:-python3} trial.py "$MUSTER_ARRAY_INDEX" "${RESULTS:-results}"
array: 0-99%8
restart: all
