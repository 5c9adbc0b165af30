module quorate.example/quorate/quorateotel

go 1.27

require (
	go.opentelemetry.io/otel v1.48.0
	go.opentelemetry.io/otel/trace v1.48.0
	quorate.example/quorate v0.0.0
)

require github.com/cespare/xxhash/v2 v2.3.0 // indirect

replace quorate.example/quorate => ../
