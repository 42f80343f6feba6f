import FleetDispatcher
import FleetHTTP
import FleetProfiler
import FleetWorker

/// The pages of the admin listener for `pprof` and `gaia profile tasks`.
package enum ProfilePages {
    package static let tasksPath = "profile/tasks"
    private static let secondsRange = 1...300

    /// All pages, for a process with a worker, a dispatcher or both.
    package static func all(worker: Worker? = nil, dispatcher: Dispatcher? = nil) -> [AdminPage] {
        [
            profile("profile", parameters: ["seconds"]) { query in
                guard let seconds = Int(query["seconds"] ?? "30"), secondsRange.contains(seconds) else {
                    return refusal(400, "seconds must be a whole number from 1 to \(secondsRange.upperBound)")
                }
                return AdminPage.Answer(body: try await Profiler.cpu(seconds: seconds))
            },
            profile("heap", parameters: []) { _ in AdminPage.Answer(body: try await Profiler.heap()) },
            AdminPage(tasksPath) { _ in
                let tasks = ProcessTasks(
                    worker: worker?.tasks, dispatcher: dispatcher?.tasks, threads: try ProcessThread.all())
                return AdminPage.Answer(contentType: "application/json", body: "\(try Terminal.json(tasks))\n".utf8)
            },
        ]
    }

    private static func profile(
        _ name: String, parameters: Set<String>,
        _ take: @escaping @Sendable ([String: String]) async throws -> AdminPage.Answer
    ) -> AdminPage {
        AdminPage("debug/pprof/\(name)") { query in
            if let unknown = Set(query.keys).subtracting(parameters).min() {
                return refusal(400, "unknown parameter '\(unknown.prefix(40))'")
            }
            do { return try await take(query) } catch let error as ProfileError {
                return refusal(error == .busy ? 409 : 503, "\(error)")
            }
        }
    }

    /// `pprof` shows the text of an error only if it has this header.
    private static func refusal(_ status: Int, _ text: String) -> AdminPage.Answer {
        AdminPage.Answer(
            status: status, contentType: "text/plain; charset=utf-8", headers: [("X-Go-Pprof", "1")],
            body: "\(text)\n".utf8)
    }
}

/// The running jobs, queues and threads of a process.
package struct ProcessTasks: Codable {
    package let worker: WorkerTasks?
    package let dispatcher: DispatcherTasks?
    package let threads: [ProcessThread]
}
