// pgx and lib/pq, with database/sql. tests/addons/drivers/programs.py says what a client does.
package main

import (
	"bufio"
	"database/sql"
	"fmt"
	"log"
	"os"

	_ "github.com/jackc/pgx/v4/stdlib"
	_ "github.com/lib/pq"
)

func main() {
	address := os.Getenv("ADDRESS")
	if os.Getenv("UNPREPARED") != "" {
		address += "&prefer_simple_protocol=true"
	}
	pool, err := sql.Open(os.Args[1], address)
	if err != nil {
		log.Fatal(err)
	}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		var node string
		if err := pool.QueryRow("SELECT attempt($1)", input.Text()).Scan(&node); err != nil {
			fmt.Printf("error %q\n", err.Error())
		} else {
			fmt.Println("ok", node)
		}
	}
}
