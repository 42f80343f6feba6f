import FleetModel
import Foundation
import TestSupport
import Testing

@testable import BrowserSubsystem

/// A small page, a script, and what must come of it.
struct PageCase: Sendable, CustomTestStringConvertible {
    enum Result: Sendable {
        /// The title of the page at the end.
        case title(String)
        /// The value of the last step, as JSON.
        case value(String)
        case failure(String)
        /// The server has got one POST with the query `ID`.
        case posted
    }

    let testDescription: String
    let html: String
    let steps: [Step]
    let result: Result
    let members: String?

    /// - Parameter members: further members of the payload, as JSON.
    init(_ name: String, _ html: String, _ steps: [Step], _ result: Result, with members: String? = nil) {
        (testDescription, self.html, self.steps, self.result, self.members) = (name, html, steps, result, members)
    }

    struct Step: Sendable {
        let json: String

        /// - Parameter members: as JSON, but with single quotes.
        init(_ kind: String, _ selector: String? = nil, _ members: String? = nil) {
            let all = ["'do': '\(kind)'", selector.map { "'selector': '\($0)'" }, members].compactMap(\.self)
            json = "{\(all.joined(separator: ", "))}".replacing("'", with: "\"")
        }

        static let click = Step("click", "#b")
        static let clickInFrame = Step("click", "#b", "'frame': '#f'")
        static let type = Step("type", "#i", "'text': 'Ada'")
        static let read = Step("read", "#i")
    }

    /// The path of a page with this content.
    static func path(_ html: String) -> String {
        "page?html=\(html.addingPercentEncoding(withAllowedCharacters: .alphanumerics) ?? "")"
    }

    /// An `<iframe id=f>` with this content.
    static func frame(_ html: String, style: String = "") -> String {
        "<iframe id=f style='\(style)' src='/\(path(html))'></iframe>"
    }

    func run() async throws {
        let (fixture, id) = (try BrowserFixture.shared, UUID().uuidString)
        let (page, steps) = (Self.path(html).replacing("ID", with: id), steps.map(\.json).joined(separator: ","))
        if case .failure(let code) = result {
            let failure = try await fixture.failure(on: page, steps, with: members)
            #expect(failure.code == "browser.\(code)", "\(failure)")
            return
        }
        let output = try await fixture.steps(on: page, steps, with: members)
        switch result {
        case .title(let title): #expect(output.title.string == title)
        case .value(let json): #expect(output.json.contains("\"value\":\(json)"), "\(output.json)")
        case .posted: #expect(try await PageServer.shared.value.asked(id).count { $0.method == "POST" } == 1)
        case .failure: break
        }
    }
}

extension BrowserTests {
    @Suite("Scripts on ordinary pages")
    struct OrdinaryPageTests {
        /// Each press adds a `p` to the title, and each click a `c`.
        private static let button =
            "<button id=b onmousedown='top.document.title+=`p`' onclick='top.document.title+=`c`'>Send</button>"
        private static let soon = "'timeout_ms': 4000"

        static let clicks: [PageCase] = [
            PageCase(
                "The press shifts the layout",
                "<input id=i onblur=m.hidden=false><p id=m hidden>Good</p><div>\(button)",
                [.type, .click], .title("pc")),
            PageCase(
                "The press replaces the button", "<input id=i onchange=d.innerHTML+=``><div id=d>\(button)",
                [.type, .click], .title("pc")),
            PageCase(
                "The press disables the button for a moment",
                "<input id=i onblur='b.disabled=true;setTimeout(()=>b.disabled=false,500)'>\(button)", [.type, .click],
                .title("pc")),
            PageCase(
                "The press hides the button", "<input id=i onblur=b.hidden=true>\(button)", [.type, .click],
                .failure("not-clicked")),
            PageCase(
                "A menu opens at the press, and covers its button",
                "<input id=i><p id=b onmousedown='document.title+=`p`;m.hidden=false'>Menu</p>"
                    + "<div id=m hidden style='position:fixed;inset:0'></div>", [.type, .click], .title("p")),
            PageCase(
                "A row is removed at the press",
                "<p onmousedown='document.title+=1;this.remove()'>a<p onmousedown='document.title+=2'>b",
                [.init("click", "p")], .title("1")),
            PageCase(
                "The page covers the frame", PageCase.frame(button) + "<div style='position:fixed;inset:0'></div>",
                [.init("click", "#b", "'frame': '#f', \(soon)")], .failure("not-ready")),
            PageCase(
                "The frame is scaled", PageCase.frame("<p style='margin:80px 0 0 200px'>\(button)", style: "scale:.5"),
                [.clickInFrame], .title("pc")),
            PageCase(
                "The frame slides in",
                "<style>@keyframes s{from{translate:0 500px}}</style>"
                    + PageCase.frame(button, style: "animation:s 2s linear"),
                [.clickInFrame], .title("pc")),
            PageCase(
                "The frame is replaced",
                "<iframe id=f></iframe><template id=t>\(PageCase.frame(button))</template>"
                    + "<script>setTimeout(()=>f.replaceWith(t.content),1500)</script>", [.clickInFrame], .title("pc")),
            PageCase(
                "The element is inside a disabled button", "<button disabled><span id=b>Send</span></button>",
                [.init("click", "#b", soon)], .failure("not-ready")),
            PageCase(
                "A card has a button in its middle",
                "<div id=b onclick='document.title+=`card`' style=text-align:center>a <button onclick='document.title+=`!`'>Delete</button> b</div>",
                [.click], .title("card")),
            PageCase(
                "An item has nothing but a button", "<div id=i style=text-align:center>\(button)</div>",
                [.init("click", "#i")], .title("pc")),
            PageCase(
                "The button is in a box that scrolls",
                "<div style='height:100px;overflow:auto'><div style=height:400px></div>\(button)</div>", [.click],
                .title("pc")),
            PageCase(
                "The button is under a bar",
                "<div style=height:670px></div>\(button)<div style=height:2000px></div>"
                    + "<div style='position:fixed;bottom:0;height:400px;width:100%'></div>", [.click], .title("pc")),
            PageCase(
                "The first match is hidden", "<button hidden></button>\(button)", [.init("click", "button")],
                .title("pc")),
            PageCase(
                "The button pulses", "<style>@keyframes p{to{scale:1.05}}#b{animation:p 1s infinite}</style>\(button)",
                [.click], .title("pc")),
        ]

        @Test("A click reaches its element once, or fails", .long, arguments: clicks)
        func click(_ page: PageCase) async throws { try await page.run() }

        private static func posting(_ code: String) -> String { "<button id=b onclick='\(code)'>Send</button>" }
        private static let failsOnStatus = #""fail_on_status": true"#
        /// Browsers refuse this port.
        private static let dead = "http://127.0.0.1:1/"

        static let requests: [PageCase] = [
            PageCase(
                "The page shows its result before the server has the request",
                posting("fetch(`/submit?ms=3000&ID`,{method:`POST`});this.append(` Added`)"),
                [.click, .init("wait", nil, "'text': 'Added'")], .posted),
            PageCase(
                "A form in a frame is slow",
                PageCase.frame("<form method=post action=/submit?ms=8000&ID><button id=b>Send"),
                [.clickInFrame], .posted),
            PageCase(
                "The request follows a slow one",
                posting("fetch(`/slow?ms=3000`).then(()=>fetch(`/submit?ID`,{method:`POST`}))"),
                [.click], .posted),
            PageCase(
                "A file goes in pieces",
                posting(
                    "(async()=>{for(n=12;n--;)await fetch(`/submit?ms=600&`+(n?``:`ID`),{method:`POST`,body:new Blob([1])})})()"
                ),
                [.click], .posted),
            PageCase("The response is not read", posting("fetch(`/submit?ID`,{method:`POST`})"), [.click], .posted),
            PageCase(
                "The page polls",
                button + "<script>setInterval(()=>fetch(`/submit?ms=600`,{method:`POST`}),200)</script>",
                [.click], .title("pc")),
            PageCase(
                "A request is never answered", posting("fetch(`/hang`,{method:`POST`})"), [.init("click", "#b", soon)],
                .failure("timeout")),
            PageCase(
                "A job ignores such a request", posting("fetch(`/hang`,{method:`POST`});document.title=1"), [.click],
                .title("1"), with: #""page": {"ignore": ["open_requests"]}"#),
            PageCase(
                "A late form gets an error",
                "<form id=f method=post action=/status?status=500></form>"
                    + posting("fetch(`/slow?ms=500`).then(()=>f.submit())"),
                [.click], .failure("status-500"), with: failsOnStatus),
            PageCase(
                "The page goes nowhere during a wait", posting("setTimeout(()=>location=`\(dead)`,300)"),
                [.click, .init("wait", "#b", "'state': 'hidden'")], .failure("connection")),
            PageCase(
                "A form in a frame gets an error",
                PageCase.frame("<form method=post action=/status?status=500><button id=b>Send"),
                [.clickInFrame], .failure("status-500"), with: failsOnStatus),
            PageCase(
                "A form in a frame goes nowhere", PageCase.frame("<form method=post action=\(dead)><button id=b>Send"),
                [.clickInFrame], .failure("connection")),
            PageCase(
                "An image of the next page never loads",
                "<a id=b href='/\(PageCase.path("<title>Thanks</title><img src=/hang>"))'>Send</a>", [.click],
                .title("Thanks")),
            PageCase(
                "A new tab gets its URL late", posting("w=window.open();setTimeout(()=>w.location=`/slow?ms=0`,2500)"),
                [.init("click", "#b", "'new_tab': true")], .title("Slow")),
            PageCase(
                "A new tab takes longer than its step", "<a id=b target=_blank href=/silent>Open</a>",
                [.init("click", "#b", "'new_tab': true, \(soon)")], .failure("timeout")),
            PageCase(
                "A script sends an invalid form", "<form id=f><input required></form>" + posting("f.requestSubmit()"),
                [.click],
                .failure("invalid-form")),
            PageCase(
                "A script only asks whether a form is valid",
                "<form id=f><input required></form>" + posting("document.title=f.checkValidity()"), [.click],
                .title("false")),
        ]

        @Test(
            "A script waits for what its actions have started, and checks where they lead", .long, arguments: requests)
        func request(_ page: PageCase) async throws { try await page.run() }

        private static let list = "<textarea id=i onkeyup='if(event.key==`Enter`)value+=`* `'></textarea>"

        static let fields: [PageCase] = [
            PageCase(
                "A label has a link in its middle",
                "<input type=checkbox id=i hidden><label for=i>I accept <a href=/small>the terms and conditions</a> here</label>",
                [.init("check", "label"), .read], .value("true")),
            PageCase(
                "A select is drawn again without the choice",
                "<p id=d><select id=i onchange=d.innerHTML+=``><option>S<option>L</select>",
                [.init("select", "#i", "'values': ['L']")], .failure("not-chosen")),
            PageCase(
                "The page loads again without the check",
                "<form action=/page><input type=checkbox id=i onchange=location.reload()>",
                [.init("check", "#i")], .failure("not-chosen")),
            PageCase(
                "A task goes when it is checked",
                "<li><input type=checkbox onchange=parentNode.remove()>a<li><input type=checkbox>b",
                [.init("check", "li input"), .init("read", "li")], .value(#""b""#)),
            PageCase(
                "The selector then matches the next box", "<input type=checkbox id=i><input type=checkbox>",
                [.init("check", "input:not(:checked)"), .read], .value("true")),
            PageCase(
                "The page saves a changed field", "<input id=i onchange='fetch(`/submit?ID`,{method:`POST`})'>",
                [.type], .posted),
            PageCase("The last field drops its text", "<input id=i onblur=value=``>", [.type], .failure("not-typed")),
            PageCase(
                "A field drops its text at a click", "<input id=i onblur=value=``>\(button)", [.type, .click],
                .failure("not-typed")),
            PageCase(
                "A field drops its text at the next field", "<input id=i onblur=value=``><input id=j>",
                [.type, .init("type", "#j", "'text': 'x'")], .failure("not-typed")),
            PageCase(
                "A field turns its text into a tag", "<input id=i onblur='before(value);value=``'>\(button)",
                [.type, .click], .title("pc")),
            PageCase(
                "A button empties the field", "<input id=i>" + posting("document.title=i.value;i.value=``"),
                [.type, .click], .title("Ada")),
            PageCase(
                "A field passes the focus on", "<input id=i onfocus=j.focus()><input id=j>", [.type],
                .failure("not-typed")),
            PageCase(
                "A key is for a frame without the focus", "<input id=i>" + PageCase.frame("<input>"),
                [.type, .init("press", nil, "'key': 'x', 'frame': '#f'")], .failure("no-focus")),
            PageCase(
                "An editor adds to the lines", list, [.init("type", "#i", #"'text': 'a\nb'"#)], .failure("not-typed")),
            PageCase(
                "An editor gets a long text at once", list,
                [
                    .init(
                        "type", "#i",
                        #"'paste': true, 'text': '\#(String(repeating: #"a line\tof text\r\n"#, count: 2_000))'"#),
                    .init("evaluate", nil, "'expression': 'i.value.length'"),
                ], .value("30000")),
            PageCase(
                "A page reformats several lines", "<textarea id=i oninput=value=value.toUpperCase()></textarea>",
                [.init("type", "#i", #"'text': 'a\nb\n', 'expect': 'A\nB\n'"#), .read], .value(#""A\nB\n""#)),
            PageCase(
                "Shift changes a character", "<input id=i>",
                [.init("press", "#i", "'key': 'Shift+a'"), .init("press", "#i", "'key': 'Shift+1'"), .read],
                .value(#""A!""#)),
        ]

        @Test("A field keeps what a step gives it, or the step fails", .long, arguments: fields)
        func field(_ page: PageCase) async throws { try await page.run() }

        static let readings: [PageCase] = [
            PageCase("A box is not checked", "<input type=checkbox id=i>", [.read], .value("false")),
            PageCase(
                "A select has two values", "<select id=i multiple><option selected>a<option selected>b", [.read],
                .value(#"["a","b"]"#)),
            PageCase("The text is in a drawing", "<svg><text id=i y=20>42</text></svg>", [.read], .value(#""42""#)),
            PageCase("The element is a frame", "<iframe id=i></iframe>", [.read], .failure("no-frame")),
            PageCase(
                "A space does not break", "<title>t</title>Total:&nbsp;5", [.init("wait", nil, "'text': 'Total: 5'")],
                .title("t")),
            PageCase(
                "Only the first match is hidden", "<p hidden>a<p>b",
                [.init("wait", "p", "'state': 'hidden', 'timeout_ms': 2000")], .failure("not-ready")),
            PageCase(
                "A box scrolls",
                "<div id=d style='height:100px;overflow:auto'><div style=height:400px></div><p id=i>a</div>",
                [.init("scroll", "#i"), .init("evaluate", nil, "'expression': 'd.scrollTop > 0'")], .value("true")),
        ]

        @Test("A step sees a page as a person does", .long, arguments: readings)
        func reading(_ page: PageCase) async throws { try await page.run() }

        @Test("A visit fails if its page goes to one that cannot be opened")
        func deadEnd() async throws {
            let url = try await PageServer.shared.value.url(PageCase.path("<script>location=`\(Self.dead)`</script>"))
            #expect(try await BrowserFixture.shared.failure(VisitParameters(url: url)).code == "browser.connection")
        }

        @Test("A visit waits for the requests of its expression")
        func expression() async throws {
            let server = try await PageServer.shared.value
            let code = "void fetch('/slow?ms=500').then(() => fetch('/submit?of-visit', {method: 'POST'}))"
            _ = try await BrowserFixture.shared.visit(VisitParameters(url: server.url("small"), evaluate: code))
            #expect(try await server.asked("of-visit").count == 1)
        }

        @Test("No job can read what another one has copied")
        func clipboard() async throws {
            let (fixture, page) = (try BrowserFixture.shared, PageCase.path("<input id=i value=private><input id=j>"))
            _ = try await fixture.steps(
                on: page,
                ##"{"do": "press", "selector": "#i", "key": "Control+A"}, {"do": "press", "key": "Control+C"}"##)
            let code =
                "j.focus(), document.execCommand('paste'), navigator.clipboard.readText().catch(() => '').then(text => text + j.value)"
            let output = try await fixture.steps(
                on: page, ##"{"do": "click", "selector": "#j"}, {"do": "evaluate", "expression": "\##(code)"}"##)
            #expect(output.steps[2].value.string == "")
        }

        @Test(
            "What cannot work is refused when the job is sent",
            arguments: ["Control+V", "Control+Shift+v", "Meta+v", "Shift+Insert"].map {
                (PageCase.Step("press", nil, "'key': '\($0)'"), "", "clipboard")
            } + [
                (.init("type", "#i", "'text': '\(String(repeating: "a", count: 10_001))'"), "", "'paste'"),
                (.init("screenshot", nil, "'file': 'data:a.gif'"), "", ".png"),
                (.init("screenshot", nil, "'frame': '#f', 'full_page': true"), "", "full_page"),
                (.init("wait", "#i", "'state': 'hidden'"), #""save_sign_in": {"name": "a"},"#, "hidden"),
                (
                    .read, #""page": {"cookies": [{"name": "a", "value": "b", "domain": "a", "same_site": "None"}]},"#,
                    "secure"
                ),
            ])
        func refused(_ step: PageCase.Step, _ members: String, _ reason: String) throws {
            let payload = #"{\#(members) "steps": [{"do": "goto", "url": "http://a/"}, \#(step.json)]}"#
            let parameters = try JSONDecoder().decode(ScriptParameters.self, from: Data(payload.utf8))
            let error = #expect(throws: InvalidParameters.self) { try parameters.validate() }
            #expect(error?.description.contains(reason) == true)
        }

        @Test("Headers for a host that the browser rewrites fail the job")
        func rewrittenHost() async throws {
            let url = "http://127.1:\(try await PageServer.shared.value.port)/headers"
            let failure = try await BrowserFixture.shared.failure(
                VisitParameters(url: url, page: PageOptions(headers: ["X-Job": "mine"])))
            #expect(failure.code == "browser.bad-option" && failure.message.contains("http://127.0.0.1:"))
        }
    }
}
