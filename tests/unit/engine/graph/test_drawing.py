from flowyarn_engine.graph import draw


def test_linear_graph_is_drawn_as_an_ascii_diagram(g):
    keyed = g.keyed("Max", g.source("in"), parallelism=2)
    assert draw(g.graph(g.sink("Print", keyed, parallelism=2))).splitlines() == [
        "(1) Source: in                      x 1",
        " +--HASH--> (2) Max -> Sink: Print  x 2",
    ]


def test_diagram_shows_branches_joins_and_side_outputs(g):
    a, b = g.source("a"), g.source("b")
    split = g.step("Split", g.partition("SHUFFLE", a))
    joined = g.step("Join", split, b)
    late = g.keyed("Late", g.side("late", split))
    drawing = draw(g.graph(g.sink("out", joined), g.sink("lost", late), parallelism_default="4"))
    assert drawing.splitlines() == [
        "(1) Source: a                                     x 4",
        " +--SHUFFLE--> (2) Split                          x 4",
        "        +--FORWARD--> (3) Join -> Sink: out       x 4",
        "        +--HASH [late]--> (4) Late -> Sink: lost  x 4",
        "",
        "(5) Source: b                                     x 4",
        " +--FORWARD--> (3) above",
    ]
