module quorate.example/benches/runs

go 1.27

require quorate.example/quorate v0.0.0

replace quorate.example/quorate => ../../../clients/go
