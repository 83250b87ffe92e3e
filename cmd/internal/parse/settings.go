package parse

import (
	"errors"
	"strconv"
	"strings"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// Change parses NAME=VALUE.
func Change(arg string) (*musterv1.SettingChange, error) {
	name, text, ok := strings.Cut(arg, "=")
	if !ok {
		return nil, Usagef("%q: give NAME=VALUE, such as lease=20s", arg)
	}
	kind, known := fsm.KindOfSetting(name)
	if !known {
		return nil, Usagef("%w", fsm.ApplyChange(fsm.DefaultSettings(), &musterv1.SettingChange{Name: name}))
	}
	change, err := Setting(name, kind, text)
	if err == nil {
		err = fsm.ApplyChange(fsm.DefaultSettings(), change)
	}
	if err != nil {
		return nil, Usagef("%s: %w", arg, err)
	}
	return change, nil
}

func Setting(name string, kind fsm.SettingKind, text string) (*musterv1.SettingChange, error) {
	if kind == fsm.SettingList {
		if strings.EqualFold(strings.TrimSpace(text), "any") {
			text = ""
		}
		return &musterv1.SettingChange{Name: name, List: text}, nil
	}
	if kind != fsm.SettingURL {
		value, err := parseValue(kind, text)
		return &musterv1.SettingChange{Name: name, Value: value}, err
	}
	if text == "none" {
		text = ""
	}
	return &musterv1.SettingChange{Name: name, Text: text}, fsm.ValidateReceiver(text)
}

func parseValue(kind fsm.SettingKind, text string) (int64, error) {
	switch kind {
	case fsm.SettingSwitch:
		on, err := strconv.ParseBool(text)
		if err != nil {
			return 0, errors.New("give true or false")
		}
		if on {
			return 1, nil
		}
		return 0, nil
	case fsm.SettingCount:
		n, err := strconv.ParseUint(text, 10, 32)
		if err != nil {
			return 0, errors.New("give a whole number")
		}
		return int64(n), nil
	}
	if text == "never" {
		return fsm.Never, nil
	}
	d, err := time.ParseDuration(text)
	if err != nil {
		return 0, errors.New("give a duration, such as 10s")
	}
	return int64(d), nil
}
