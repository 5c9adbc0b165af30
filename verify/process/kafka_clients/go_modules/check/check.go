// Package check has the cluster under test, and assertions that end the program.
package check

import (
	"fmt"
	"os"
	"reflect"
	"strings"
	"time"
)

// Deadline limits a whole program. Only a failing program reaches it.
const Deadline = 3 * time.Minute

// The cluster. User is empty if it needs no login.
var (
	Brokers  = strings.Split(os.Getenv("KAFKA_BROKERS"), ",")
	User     = os.Getenv("KAFKA_USER")
	Password = os.Getenv("KAFKA_PASSWORD")
)

// OK expects no error.
func OK(err error) {
	if err != nil {
		panic(err)
	}
}

// Must returns the result of a call that has to succeed.
func Must[T any](value T, err error) T {
	OK(err)
	return value
}

// Equal expects equal values.
func Equal[T any](found, expected T) {
	if !reflect.DeepEqual(found, expected) {
		panic(fmt.Sprintf("found %v, expected %v", found, expected))
	}
}

// Until waits for a condition.
func Until(what string, condition func() bool) {
	for began := time.Now(); !condition(); time.Sleep(100 * time.Millisecond) {
		if time.Since(began) > Deadline/2 {
			panic(what + ": not in time")
		}
	}
}
