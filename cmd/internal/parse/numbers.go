package parse

import (
	"errors"
	"fmt"
	"math"
	"math/big"
	"strings"
)

// maxNumber bounds the text of a number, a size or a duration, in bytes.
const maxNumber = 100

var (
	decimalForm  = lazily(`^[+-]?(\d+(_\d+)*(\.\d*)?|\.\d+)(e[+-]?\d\d?)?$`)
	prefixedForm = lazily(`^[+-]?0[xob]`)
	groupedForm  = lazily(`^[+-]?[1-9]\d{0,2}([, ']\d{3})+$`)
	// pointedForm matches a number such as 1.200: a fraction in English, but 1200 in German.
	pointedForm  = lazily(`^[+-]?[1-9]\d{0,2}\.\d{3}$`)
	suffixedForm = lazily(`^[\d.]+ ?[kmg]$`)
	commaForm    = lazily(`\d,\d`)

	errNoNumber     = errors.New("give a whole number")
	errDecimalComma = errors.New("write a fraction with a decimal point, such as 1.5")
)

// decimal parses a number in lower case, which may have a fraction, an exponent or groups of
// thousands. Leading zeros mean nothing.
func decimal(text string) (_ *big.Rat, ok bool) {
	if groupedForm().MatchString(text) {
		text = strings.NewReplacer(",", "", " ", "", "'", "").Replace(text)
	}
	if len(text) > maxNumber || !decimalForm().MatchString(text) {
		return nil, false
	}
	return new(big.Rat).SetString(strings.ReplaceAll(text, "_", ""))
}

// whole parses a whole number of any size.
func whole(text string) (*big.Int, error) {
	text = strings.ToLower(tidy(text))
	switch n, ok := decimal(text); {
	case len(text) > maxNumber: // It is refused below.
	case pointedForm().MatchString(text):
		return nil, errors.New("the point can be a decimal point or a thousands separator; specify a whole number without it")
	case ok && n.IsInt():
		return n.Num(), nil
	case suffixedForm().MatchString(text):
		return nil, errors.New("the suffix can mean a power of 1000 or of 1024; write the number out in full")
	case commaForm().MatchString(text):
		return nil, errors.New("give a whole number, not a list or a fraction")
	case prefixedForm().MatchString(text):
		if n, ok := new(big.Int).SetString(text, 0); ok {
			return n, nil
		}
	}
	return nil, errNoNumber
}

func wholeWithin(text string, least int64, most uint64) (*big.Int, error) {
	n, err := whole(text)
	if err == nil && (n.Cmp(big.NewInt(least)) < 0 || n.Cmp(new(big.Int).SetUint64(most)) > 0) {
		return nil, fmt.Errorf("give a whole number from %d to %d", least, most)
	}
	return n, err
}

// Count parses a whole number from 0 to most.
func Count(text string, most uint64) (uint64, error) {
	n, err := wholeWithin(text, 0, most)
	if err != nil {
		return 0, err
	}
	return n.Uint64(), nil
}

// IntegerReader returns the Reader of whole numbers from least to most.
func IntegerReader(least int64, most uint64) Reader {
	return func(text string) (clean, warning string, err error) {
		n, err := wholeWithin(text, least, most)
		if err != nil {
			return "", "", err
		}
		return n.String(), octalWarning(text, n), nil
	}
}

// octalWarning returns a warning if text, such as 010, differs from n when read as a Go literal.
// Earlier releases read numbers that way.
func octalWarning(text string, n *big.Int) string {
	if octal, ok := new(big.Int).SetString(text, 0); ok && octal.Cmp(n) != 0 {
		return fmt.Sprintf("is read as %v, not as the octal form of %v", n, octal)
	}
	return ""
}

var sizeForm = lazily(`^(.*[\d.]) ?(?:([kmgtp])(i|ib|b)?|b|bytes?)$`)

// Size parses a number of bytes. As for GNU's tools, 1K and 1KiB are 1024, and 1KB is 1000.
func Size(text string) (int64, error) {
	n, err := whole(text)
	m := sizeForm().FindStringSubmatch(strings.ToLower(tidy(text)))
	if err != nil && m != nil {
		n, err = scaled(m[1], m[2], m[3])
	}
	switch {
	case errors.Is(err, errNoNumber):
		return 0, errors.New("give a size, such as 64MiB or 1G")
	case err != nil:
		return 0, err
	case !n.IsInt64():
		return 0, fmt.Errorf("give a size of at most %d bytes", int64(math.MaxInt64))
	}
	return n.Int64(), nil
}

// scaled returns the bytes of a size. For "1.5kib", number is "1.5", prefix is "k" and rest is
// "ib". It rounds away from 0, since most flags give a size of 0 a special meaning.
func scaled(number, prefix, rest string) (*big.Int, error) {
	n, ok := decimal(number)
	switch {
	case !ok && commaForm().MatchString(number):
		return nil, errDecimalComma
	case !ok:
		return nil, errNoNumber
	}
	base := big.NewRat(1024, 1)
	if rest == "b" {
		base = big.NewRat(1000, 1)
	}
	power := strings.Index(" kmgtp", prefix) // 0 without a prefix
	for range power {
		n.Mul(n, base)
	}
	bytes, remainder := new(big.Int).QuoRem(n.Num(), n.Denom(), new(big.Int))
	return bytes.Add(bytes, big.NewInt(int64(remainder.Sign()))), nil
}

// ReadSize is the Reader of sizes.
func ReadSize(text string) (clean, warning string, err error) {
	bytes, err := Size(text)
	if err != nil {
		return "", "", err
	}
	return fmt.Sprint(bytes), octalWarning(text, big.NewInt(bytes)), nil
}

// ReadNumberOrWord is the Reader of values that are a number or a choice, such as "now".
func ReadNumberOrWord(text string) (clean, warning string, err error) {
	if n, err := whole(text); err == nil {
		return n.String(), "", nil
	}
	return ReadWord(text)
}
