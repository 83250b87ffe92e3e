package parse

import (
	"fmt"
	"math"
	"strings"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/input"
)

// Change parses NAME=VALUE.
func Change(arg string) (*musterv1.SettingChange, error) {
	name, text, ok := strings.Cut(arg, "=")
	if !ok {
		return nil, Usagef("%q: give NAME=VALUE, such as lease=20s", arg)
	}
	name = OptionName(name)
	kind, known := fsm.KindOfSetting(name)
	if !known { // ApplyChange has the error for an unknown name.
		return nil, Usagef("%w", fsm.ApplyChange(fsm.DefaultSettings(), &musterv1.SettingChange{Name: name}))
	}
	change, err := Setting(name, kind, text)
	if err == nil {
		err = fsm.ApplyChange(fsm.DefaultSettings(), change) // validates the value on throwaway settings
	}
	if err != nil {
		return nil, Usagef("%s: %w", arg, err)
	}
	return change, nil
}

// Setting parses the value of one setting of the cluster.
func Setting(name string, kind fsm.SettingKind, text string) (*musterv1.SettingChange, error) {
	switch kind {
	case fsm.SettingKeys:
		if Word(text) == "none" {
			text = ""
		}
		return &musterv1.SettingChange{Name: name, List: strings.Join(Items(text), ",")}, nil
	case fsm.SettingChoice:
		text = Word(text)
		one, another := fsm.ChoicesOfSetting(name)
		if text != one && text != another {
			return nil, fmt.Errorf("give %s or %s", one, another)
		}
		return &musterv1.SettingChange{Name: name, List: text}, nil
	case fsm.SettingList:
		if strings.EqualFold(strings.TrimSpace(text), "any") {
			text = ""
		}
		return &musterv1.SettingChange{Name: name, List: text}, nil
	}
	text = strings.TrimSpace(text)
	if strings.HasSuffix(name, "-percent") {
		text = strings.TrimSuffix(text, "%")
	}
	if kind != fsm.SettingURL {
		value, err := parseValue(kind, text)
		return &musterv1.SettingChange{Name: name, Value: value}, err
	}
	if Word(text) == "none" {
		text = ""
	}
	return &musterv1.SettingChange{Name: name, Text: text}, fsm.ValidateReceiver(text)
}

// parseValue parses a setting that is stored as a number: a switch, size, count or duration.
func parseValue(kind fsm.SettingKind, text string) (int64, error) {
	switch kind {
	case fsm.SettingSwitch:
		on, err := input.Bool(text)
		if on {
			return 1, nil
		}
		return 0, err
	case fsm.SettingSize:
		return Size(text)
	case fsm.SettingCount:
		n, err := Count(text, math.MaxUint32)
		return int64(n), err
	}
	if isNever(text) {
		return fsm.Never, nil
	}
	d, err := Duration(text)
	return int64(d), err
}
