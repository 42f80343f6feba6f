/// Descriptions of the fleet's metrics, for their `HELP` lines. To describe your own metrics, use
/// ``MetricsRegistry/describe(_:_:)``.
package enum MetricCatalogue {
    package static let help: [String: String] = [
        // Jobs in a worker.
        "gaia_jobs_total":
            "Attempts that ended, by type and outcome. The leader adds the jobs that are stopped in a wait.",
        "gaia_outputs_unstorable_total": "Jobs that have succeeded, but whose outputs could not be stored.",
        "gaia_job_stage_seconds":
            "Time of a job per stage: queued (in the broker), claim (until claimed), run, settle (until acknowledged).",
        "gaia_worker_batch_jobs":
            "Jobs per batch: per claim, per completion, and per round of publishing.",
        "gaia_database_seconds": "Time until the database answered, including the wait for a connection.",

        "gaia_trace_spans_total":
            "Spans by outcome: sent, refused by the collector, or dropped because the collector was slow or unavailable.",

        // The dispatcher.
        "gaia_dispatcher_duty_seconds": "Time of one round of a periodic task of the leader.",
        "gaia_dispatcher_jobs_total":
            "What the leader has done, by kind, such as jobs that it published or rescued.",
        "gaia_enqueue_jobs_total": "Jobs in enqueue requests over AMQP, by outcome.",

        // gaia web
        "gaia_web_requests_total": "HTTP requests that were answered, by route, method and status.",
        "gaia_web_errors_total": "HTTP requests that were answered with a status of 5xx, except health checks.",
        "gaia_web_request_seconds":
            "Time until the head of a response was ready. Without requests that ask to wait, and without status 4xx.",

        // api
        "gaia_api_requests_total": "HTTP calls that ended, by outcome.",
        "gaia_api_errors_total": "HTTP calls that failed, by cause.",
        "gaia_api_request_seconds": "Time of an HTTP call, including the wait for a connection and for limits.",
        "gaia_api_active": "HTTP calls in progress.",
        "gaia_api_waiting": "HTTP calls that wait for a connection.",
        "gaia_api_pool_utilisation": "Share of the connections that are in use, 0 to 1.",
        "gaia_api_connections_opened_total": "Connections that were opened. Other calls used pooled connections.",
        "gaia_api_received_bytes_total": "Bytes received on the wire.",
        "gaia_api_sent_bytes_total": "Bytes sent on the wire.",
        "gaia_api_breakers": "Circuit breakers by state.",
        "gaia_api_breakers_opened_total": "Times a circuit breaker opened.",
        "gaia_api_retry_after_total":
            "Times that a server asked for a pause, and the whole fleet stopped calling its host.",
        "gaia_api_refused_addresses_total": "Connections that the address policy refused, by kind of address.",

        // browser
        "gaia_browser_active": "Browser jobs that have a tab or wait for one.",
        "gaia_browser_job_seconds": "Time of a browser job, by type.",
        "gaia_browser_stage_seconds": "Time of a stage of a browser job.",
        "gaia_browser_jobs_total": "Browser jobs that ended, by type and outcome.",
        "gaia_browser_file_bytes_total": "Bytes of results that were written to files.",
        "gaia_browser_instances": "Running browsers.",
        "gaia_browser_tabs": "Tabs, by state.",
        "gaia_browser_waiting": "Jobs that wait for a tab.",
        "gaia_browser_memory_bytes": "Memory of all browsers, including all their processes.",
        "gaia_browser_leases_total": "Tabs given to jobs.",
        "gaia_browser_lease_wait_seconds": "Time that a job waited for its tab.",
        "gaia_browser_start_seconds": "Time for a browser to start.",
        "gaia_browser_crashes_total": "Tabs and browsers that crashed or hung, and removals that failed.",
        "gaia_browser_recycles_total": "Browsers that were replaced as planned, by reason.",
        "gaia_browser_popups_total": "Windows that pages opened. They are closed automatically.",
        "gaia_browser_dialogs_total": "Dialogs that pages opened. They are answered automatically.",
        "gaia_browser_refused_connections_total": "Connections of pages that the address policy refused.",
        "gaia_browser_blocked_navigations_total": "Navigations to schemes that are not allowed.",

        // file
        "gaia_file_active": "File operations in progress.",
        "gaia_file_threads_active": "Threads that run a step of a file operation.",
        "gaia_file_steps_queued": "Steps of file operations that wait for a thread.",
        "gaia_file_read_bytes_total": "Bytes of files read.",
        "gaia_file_written_bytes_total": "Bytes written to files.",
        "gaia_file_entries_listed_total": "Directory entries that were listed.",
        "gaia_file_repeats_total": "File operations that an earlier attempt had already done.",
        "gaia_file_operation_seconds": "Time of a file operation, including the wait for a thread.",
        "gaia_file_operations_total": "File operations that ended, by outcome.",

        // network
        "gaia_network_name_questions_total": "Name lookups, by source of the answer.",
        "gaia_network_name_queries_total": "Lookups that the system performed, by outcome.",
        "gaia_network_name_query_seconds": "Time that the system took for a lookup.",
        "gaia_network_name_cache_entries": "Answers in the cache.",
        "gaia_network_downloads_total": "Downloads, by outcome.",
        "gaia_network_downloads_resumed_total": "Downloads that resumed after their connection broke.",
        "gaia_network_download_bytes_total": "Bytes downloaded.",
        "gaia_network_download_seconds": "Time of a download.",
        "gaia_network_downloads_active": "Downloads in progress.",

        // process
        "gaia_process_active": "Running programs.",
        "gaia_process_memory_bytes": "Memory of all running programs, including all their processes.",
        "gaia_process_peak_memory_bytes": "The most memory that a program used, including all its processes.",
        "gaia_process_run_seconds": "Time of a program, until its last process ended.",
        "gaia_process_cpu_seconds": "CPU time of a program, including all its processes.",
        "gaia_process_output_bytes_total": "Bytes that programs wrote to standard output and standard error.",
        "gaia_process_strays_total": "Processes that outlived their program and were killed.",
        "gaia_process_runs_total": "Programs that ended, by outcome.",
    ]
}
