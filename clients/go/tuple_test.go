// TupleParts reverses TupleKey, and refuses every other key.

package quorate_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"

	"quorate.example/quorate"
)

func TestKnownKeysHaveTheirParts(t *testing.T) {
	equal(t, must(quorate.TupleParts("order#a$20b~7B##!b17#!Y89#")), []any{"order", "a b{", "", int64(17), int64(-10)})
	extremes := []any{int64(math.MinInt64), int64(math.MaxInt64), "!a1"}
	equal(t, must(quorate.TupleParts(must(quorate.TupleKey(extremes...)))), extremes)
	equal(t, must(quorate.TupleParts("")), []any{})
}

func TestOtherKeysAreNoTuples(t *testing.T) {
	for key := range strings.SplitSeq("a,a#b,a b#,$41#,~7b#,$2#,!#,!a17#,!b07#,!Z9#,!s9223372036854775808#,{a#}", ",") {
		is(t, errorOf(quorate.TupleParts(key)), quorate.ErrInvalidArgument)
	}
}

func TestRandomTuplesAndDamagedKeys(t *testing.T) {
	const alphabet = "#$~!{} \x00\x7f0129ABFYZabs+-\xff"
	for seed := range uint64(4) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			dice := rand.New(rand.NewPCG(seed, 0))
			text := func(length int) (drawn string) {
				for range length {
					drawn += alphabet[dice.IntN(len(alphabet)):][:1]
				}
				return drawn
			}
			for range 1000 {
				parts := make([]any, dice.IntN(4))
				for i := range parts {
					if parts[i] = text(dice.IntN(5)); dice.IntN(2) == 0 {
						parts[i] = int64(dice.Uint64()) >> dice.IntN(64)
					}
				}
				key := must(quorate.TupleKey(parts...))
				equal(t, must(quorate.TupleParts(key)), parts)
				at := dice.IntN(len(key) + 1)
				damaged := key[:at] + text(1) + key[min(len(key), at+dice.IntN(2)):]
				if decoded, err := quorate.TupleParts(damaged); err == nil {
					equal(t, must(quorate.TupleKey(decoded...)), damaged)
				}
			}
		})
	}
}
