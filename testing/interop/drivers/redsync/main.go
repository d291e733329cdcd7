// Locks and unlocks redsync's Mutex as standard input commands; ../../README.md describes the protocol. Arguments: the
// URLs of one or more Redis servers, separated by commas, and the expiry in milliseconds. The driver does not renew it.
package main

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/go-redsync/redsync/v4"
	redsyncredis "github.com/go-redsync/redsync/v4/redis"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

func main() {
	var servers []redsyncredis.Pool
	for _, url := range strings.Split(os.Args[1], ",") {
		options, err := redis.ParseURL(url)
		if err != nil {
			panic(err)
		}
		servers = append(servers, goredis.NewPool(redis.NewClient(options)))
	}
	lease, err := time.ParseDuration(os.Args[2] + "ms")
	if err != nil {
		panic(err)
	}
	locks := redsync.New(servers...)
	fmt.Println("ready")

	held := map[string]*redsync.Mutex{}
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		command, name, _ := strings.Cut(lines.Text(), " ")
		fmt.Println(answer(locks, lease, held, command, name))
	}
}

func answer(locks *redsync.Redsync, lease time.Duration, held map[string]*redsync.Mutex, command, name string) string {
	var err error
	switch command {
	case "try", "acquire":
		// Lock fails after this number of tries, which are 50 to 250 ms apart. 20,000 last for about an hour.
		lock := locks.NewMutex(name, redsync.WithExpiry(lease), redsync.WithTries(20_000))
		if command == "try" {
			err = lock.TryLock()
		} else {
			err = lock.Lock()
		}
		var taken *redsync.ErrTaken
		if errors.As(err, &taken) || errors.Is(err, redsync.ErrFailed) {
			return "busy"
		}
		if err == nil {
			held[name] = lock
		}
	case "release":
		var released bool
		released, err = held[name].Unlock()
		var taken *redsync.ErrTaken
		if errors.As(err, &taken) || errors.Is(err, redsync.ErrLockAlreadyExpired) || (err == nil && !released) {
			return "lost"
		}
	case "time":
		var count int
		if _, err = fmt.Sscan(name, &name, &count); err != nil {
			break
		}
		var times []string
		for range count {
			started := time.Now()
			for _, step := range []string{"acquire", "release"} {
				if said := answer(locks, lease, held, step, name); said != "ok" {
					return "error " + step + ": " + said
				}
			}
			times = append(times, fmt.Sprint(time.Since(started).Nanoseconds()))
		}
		return strings.Join(times, " ")
	default:
		return "error unknown command"
	}
	if err != nil {
		return "error " + strings.ReplaceAll(err.Error(), "\n", " ")
	}
	return "ok"
}
