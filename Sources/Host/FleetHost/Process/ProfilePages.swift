import FleetHTTP
import FleetModel
import FleetProfiler
import FleetWorker
import HTTPTypes
import Hummingbird

/// The pages of the admin listener for `pprof` and `gaia profile`.
package enum ProfilePages {
    package static let tasksPath = "profile/tasks", usagePath = "profile/usage", heapPath = "debug/pprof/heap"
    private static let secondsRange = 1...300
    private static let profileType = "application/octet-stream"

    /// All pages of a process.
    package static func all(worker: Worker? = nil) -> [AdminPage] {
        [
            AdminPage("debug/pprof") { _ in Response.uncached(.ok, type: "text/html; charset=utf-8", index.utf8) },
            profile("debug/pprof/profile", parameters: ["seconds"]) { query in
                guard let seconds = Int(query["seconds"] ?? "30"), secondsRange.contains(seconds) else {
                    return refusal(.badRequest, "seconds must be a whole number from 1 to \(secondsRange.upperBound)")
                }
                return Response.uncached(.ok, type: profileType, try await Profiler.cpu(seconds: seconds))
            },
            profile(heapPath, parameters: []) { _ in
                Response.uncached(.ok, type: profileType, try await Profiler.heap())
            },
            profile(usagePath, parameters: []) { _ in
                let usage = try await ProcessUsage.read(tasks: worker?.tasks.countsByPlace ?? [:])
                return Response.uncached(.ok, type: "application/json", try PayloadCoding.encode(usage).utf8)
            },
            AdminPage(tasksPath) { _ in
                let tasks = ProcessTasks(worker: worker?.tasks, threads: try ProcessThread.all())
                return Response.uncached(.ok, type: "application/json", "\(try Terminal.json(tasks))\n".utf8)
            },
        ]
    }

    private static let index = """
        <!doctype html><html lang="en"><head><meta charset="utf-8"><title>Profiles</title></head><body>
        <h1>Profiles of this process</h1>
        <dl>
        <dt><a href="/debug/pprof/profile?seconds=30">profile</a></dt>
        <dd>Where it spends CPU time, for pprof. The parameter seconds, from 1 to 300, says how long to sample.</dd>
        <dt><a href="/debug/pprof/heap">heap</a></dt>
        <dd>Which functions have allocated the memory that is in use, for pprof.</dd>
        <dt><a href="/\(tasksPath)">tasks</a></dt>
        <dd>Its running jobs, queues and threads, as JSON. <code>gaia profile tasks</code> prints them as tables.</dd>
        <dt><a href="/\(usagePath)">usage</a></dt>
        <dd>Its memory, descriptors, threads and tasks by place, as JSON. <code>gaia profile leaks</code> compares them over time.</dd>
        </dl>
        </body></html>

        """

    private static func profile(
        _ path: String, parameters: Set<String>,
        _ take: @escaping @Sendable ([String: String]) async throws -> Response
    ) -> AdminPage {
        AdminPage(path) { query in
            if let unknown = Set(query.keys).subtracting(parameters).min() {
                return refusal(.badRequest, "unknown parameter '\(unknown.prefix(40))'")
            }
            do { return try await take(query) } catch let error as ProfileError {
                return refusal(error == .busy ? .conflict : .serviceUnavailable, "\(error)")
            }
        }
    }

    /// `pprof` shows the text of an error only if it has this header.
    private static func refusal(_ status: HTTPResponse.Status, _ text: String) -> Response {
        var response = Response.text(status, "\(text)\n")
        // `!`: it is a valid name of a header.
        response.headers[HTTPField.Name("X-Go-Pprof")!] = "1"
        return response
    }
}

/// The running jobs, queues and threads of a process.
package struct ProcessTasks: Codable {
    package let worker: WorkerTasks?
    package let threads: [ProcessThread]
}

extension WorkerTasks {
    fileprivate var countsByPlace: [String: Int] {
        var places = [
            "jobs that wait for their claim": queued.claim, "outcomes that wait to be stored": queued.settle,
            "results that wait to be published": queued.publish,
            "requests that wait for the database": database.waiting,
            "locks that are held": waits.locksHeld,
        ]
        for (type, stages) in counts {
            for (stage, count) in stages { places["jobs of \(type) in the stage \(stage)"] = count }
        }
        return places
    }
}
