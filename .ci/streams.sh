# The steps of the full tier about streams, jobs and Kafka's clients.

step streams works 15 "streams: catching up, repair, scrub, retention, compaction, power cuts" release python-client
step_streams() {
    each process_in_venv storage/{streams,scrub}
}

step jobs waits 15 "shared groups through failovers, reshards, restores and a promotion" release
step_jobs() {
    process http_api/jobs
}

step workers waits 15 "handlers' behaviours and signals, against each client's worker and stream work" \
    release programs python-client go-client cc typescript-client npm javascript-runtimes
step_workers() {
    process_in_venv http_api/workers/table
    process_in_venv http_api/workers/table --columns bun deno
}

step traces works 15 "one trace from a producer to its job's writes, in each client" \
    release programs python-client kafka-libraries opentelemetry go-client typescript-client npm
step_traces() {
    go -C clients/go/quorateotel vet -buildvcs=false .
    process_in_venv http_api/workers/traces/traces
}

step schedules waits 15 "delayed records and schedules through failovers, reshards and restores" release
step_schedules() {
    process http_api/schedules
}

step kafka waits 40 "Kafka's clients, bad input, a full disk, faults" \
    release python-client kafka-libraries kcat mount npm go /usr/share/gocode/src/github.com/Shopify/sarama
step_kafka() {
    each process_in_venv kafka_clients/{clients,bad_input,full_disk,faults,racks,held_partitions,sides}
}

# The needs of the tests with Kafka's own programs and its Go clients.
kafka_programs=(release python-client kafka-libraries javac mvn go-client)

step kafka_java_and_go works 20 "Kafka's Java client, tools and Streams; franz-go and kafka-go" "${kafka_programs[@]}"
step_kafka_java_and_go() {
    each process_in_venv kafka_clients/{java_and_go,with_kafka_streams}
}

step kafka_share_groups works 20 "Kafka's share consumers, also beside a native worker while nodes are killed" \
    release python-client kafka-libraries javac mvn
step_kafka_share_groups() {
    each process_in_venv kafka_clients/{share_groups,share_faults}
}

step beside_kafka works 20 "the same programs and random requests on Apache Kafka; a move with MirrorMaker 2" \
    markdown "${kafka_programs[@]}"
step_beside_kafka() {
    process_in_venv kafka_clients/beside_kafka
}
