import FleetStack
import Foundation

/// HTTP requests from the program wrk.
struct HTTPLoad: Sendable {
    struct Outcome: Decodable, Sendable {
        /// A request has failed if its connection broke, its status was 400 or more, or it had no response after 10 s.
        let requests, failed: Int
        let seconds: Double
        /// The response times, if the load had a rate and a fixed length.
        let microseconds: [Int]
    }

    let url, key, directory: String
    var method = "GET"
    var connections = 32
    /// Requests per second; 0 for as many as possible.
    var rate = 0

    /// wrk has no option for a rate, and does not count requests that are still open at its end.
    private static let script = """
        local ffi = require("ffi")
        ffi.cdef("int clock_gettime(int, long *); int access(const char *, int);")
        local time, due = ffi.new("long[2]")
        if wrk.method == "POST" then wrk.body = "{}" end
        if rate > 0 then
          function delay()
            if ffi.C.access(stop_file, 0) == 0 then
              connections = connections - 1
              if connections == 0 then io.stderr:write("drained") end
              return 3600000
            end
            ffi.C.clock_gettime(1, time)
            local now = tonumber(time[0]) * 1e3 + tonumber(time[1]) / 1e6
            due = (due or now) + 1000 / rate
            return math.max(0, math.floor(due - now))
          end
        end
        function setup(thread) sender = thread end
        function done(summary, latency)
          local was_stopped = ffi.C.access(stop_file, 0) == 0
          local failed, times = was_stopped and sender:get("connections") or 0, {}
          for _, count in pairs(summary.errors) do failed = failed + count end
          -- Each call searches the histogram from its start, which takes minutes if there are many long times.
          for index = 1, rate > 0 and not was_stopped and #latency or 0 do
            local value, count = latency(index)
            for _ = 1, count do table.insert(times, value) end
          end
          print(string.format('{"requests":%d,"failed":%d,"seconds":%f,"microseconds":[%s]}',
            summary.requests, failed, summary.duration / 1e6, table.concat(times, ",")))
        end
        """

    func run(seconds: Int) async throws -> Outcome {
        try await outcome(of: start(seconds: seconds).process, within: .seconds(seconds + 60))
    }

    /// Sends requests while `body` runs, and then waits for their responses. It needs a rate.
    func run(during body: () async throws -> Void) async throws -> Outcome {
        let (process, stopFile) = try start(seconds: 3_600)
        try await body()
        try Data().write(to: URL(filePath: stopFile))
        // The script counts the requests that are still open after that.
        _ = try await process.awaitOutput(containing: "drained", within: .seconds(10 + connections / rate))
        try process.signal(SIGINT)
        return try await outcome(of: process, within: .seconds(60))
    }

    private func start(seconds: Int) throws -> (process: ChildProcess, stopFile: String) {
        let path = "\(directory)/\(UUID().uuidString)"
        let values = "wrk.method, rate, connections, stop_file = '\(method)', \(rate), \(connections), [[\(path)]]\n"
        try (values + Self.script).write(toFile: "\(path).lua", atomically: false, encoding: .utf8)
        let arguments = [
            "-t1", "-c\(connections)", "-d\(seconds)", "--timeout", "10", "-s", "\(path).lua", "-H",
            "Authorization: Bearer \(key)", url,
        ]
        return (try ChildProcess.start(executable: "wrk", arguments: arguments, output: .capture), path)
    }

    private func outcome(of process: ChildProcess, within limit: Duration) async throws -> Outcome {
        guard await process.exitStatus(within: limit)?.isSuccess == true,
            let line = process.standardOutput.split(separator: "\n").last, line.hasPrefix("{")
        else { throw failure("wrk failed: \(process.capturedOutput)") }
        let outcome = try JSONDecoder().decode(Outcome.self, from: Data(line.utf8))
        guard outcome.requests > 0 else { throw failure("\(url) answered no request") }
        return outcome
    }
}
