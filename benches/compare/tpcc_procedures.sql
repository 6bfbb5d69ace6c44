-- The five transactions of TPC-C (clauses 2.4 to 2.8) for PostgreSQL. Each first updates the row that is most likely to
-- conflict, so that an attempt which fails has done little work. They are also correct at READ COMMITTED: a writer locks
-- each row whose changing columns it reads, and a STABLE function reads one snapshot.

-- The customer `c`, or if that is 0, the middle one of those with the last name of this number.
CREATE FUNCTION customer_id(w int, d int, c int, name int) RETURNS int STABLE LANGUAGE plpgsql AS $$
DECLARE
    ids int[];
BEGIN
    IF c > 0 THEN
        RETURN c;
    END IF;
    ids := ARRAY(SELECT c_id FROM customer WHERE w_id = w AND d_id = d AND c_last = last_name(name) ORDER BY c_first);
    RETURN ids[(cardinality(ids) + 1) / 2];
END $$;

-- It leaves out an unused item, after which the caller rolls back.
CREATE FUNCTION new_order(w int, d int, c int, line_count int, items int[], suppliers int[], quantities int[])
RETURNS record LANGUAGE plpgsql AS $$
DECLARE
    home record;
    buyer record;
    line record;
    supply record;
    lines order_line[];
    shown text[];
    total bigint := 0;
BEGIN
    UPDATE district SET d_next_o_id = d_next_o_id + 1 WHERE w_id = w AND d_id = d
    RETURNING d_next_o_id - 1 o_id, d_tax INTO STRICT home;
    -- Stock is locked in the order of its keys, which rules out deadlocks.
    FOR line IN
        SELECT number, i_id, supplier, quantity, i_price, i_name, i_data
        FROM unnest(items[1:line_count], suppliers[1:line_count], quantities[1:line_count])
            WITH ORDINALITY wanted (i_id, supplier, quantity, number)
        JOIN item USING (i_id) ORDER BY supplier, i_id
    LOOP
        UPDATE stock SET s_quantity = s_quantity - line.quantity + CASE WHEN s_quantity < line.quantity + 10 THEN 91 ELSE 0 END,
            s_ytd = s_ytd + line.quantity, s_order_cnt = s_order_cnt + 1, s_remote_cnt = s_remote_cnt + (line.supplier <> w)::int
        WHERE w_id = line.supplier AND i_id = line.i_id RETURNING s_quantity, s_data, s_dist[d] info INTO STRICT supply;
        lines[line.number] := (w, d, home.o_id, line.number, line.i_id, line.supplier, NULL, line.quantity,
            line.quantity * line.i_price, supply.info)::order_line;
        total := total + line.quantity * line.i_price;
        shown[line.number] := concat_ws(':', line.i_name, line.i_price, supply.s_quantity,
            line.i_data LIKE '%ORIGINAL%' AND supply.s_data LIKE '%ORIGINAL%');
    END LOOP;
    INSERT INTO orders VALUES (w, d, home.o_id, c, now(), NULL, line_count, w = ALL (suppliers[1:line_count]));
    INSERT INTO new_order VALUES (w, d, home.o_id, c, line_count, total);
    INSERT INTO order_line SELECT * FROM unnest(lines);
    UPDATE customer SET c_last_o_id = home.o_id WHERE w_id = w AND d_id = d AND c_id = c
    RETURNING (SELECT w_tax FROM warehouse WHERE w_id = w), c_discount, c_last, c_credit INTO STRICT buyer;
    RETURN (home, buyer, shown);
END $$;

CREATE FUNCTION payment(w int, d int, c_w int, c_d int, c int, name int, amount bigint) RETURNS record LANGUAGE plpgsql AS $$
DECLARE
    house record;
    home record;
    payer record;
BEGIN
    UPDATE warehouse SET w_ytd = w_ytd + amount WHERE w_id = w
    RETURNING w_name, w_street_1, w_street_2, w_city, w_state, w_zip INTO STRICT house;
    UPDATE district SET d_ytd = d_ytd + amount WHERE w_id = w AND d_id = d
    RETURNING d_name, d_street_1, d_street_2, d_city, d_state, d_zip INTO STRICT home;
    c := customer_id(c_w, c_d, c, name);
    UPDATE customer SET c_balance = c_balance - amount, c_ytd_payment = c_ytd_payment + amount, c_payment_cnt = c_payment_cnt + 1,
        c_data = CASE c_credit WHEN 'BC' THEN left(concat_ws(' ', c, c_d, c_w, d, w, amount, c_data), 500) ELSE c_data END
    WHERE w_id = c_w AND d_id = c_d AND c_id = c
    RETURNING c_first, c_middle, c_last, c_street_1, c_street_2, c_city, c_state, c_zip, c_phone, c_since, c_credit,
        c_credit_lim, c_discount, c_balance, CASE c_credit WHEN 'BC' THEN left(c_data, 200) END INTO STRICT payer;
    INSERT INTO history VALUES (w, d, c_w, c_d, c, now(), amount, house.w_name || '    ' || home.d_name);
    RETURN (house, home, payer);
END $$;

CREATE FUNCTION order_status(w int, d int, c int, name int) RETURNS record STABLE LANGUAGE plpgsql AS $$
DECLARE
    buyer record;
    latest record;
BEGIN
    c := customer_id(w, d, c, name);
    SELECT c_balance, c_first, c_middle, c_last, c_last_o_id INTO STRICT buyer FROM customer
    WHERE w_id = w AND d_id = d AND c_id = c;
    SELECT o_id, o_entry_d, o_carrier_id INTO STRICT latest FROM orders
    WHERE w_id = w AND d_id = d AND o_id = buyer.c_last_o_id;
    RETURN (buyer, latest, ARRAY(SELECT (ol_i_id, ol_supply_w_id, ol_quantity, ol_amount, ol_delivery_d) FROM order_line
        WHERE w_id = w AND d_id = d AND o_id = latest.o_id));
END $$;

CREATE FUNCTION delivery(w int, carrier int) RETURNS int[] LANGUAGE plpgsql AS $$
DECLARE
    o int;
    c int;
    amount bigint;
    delivered int[];
BEGIN
    FOR d IN 1..10 LOOP
        DELETE FROM new_order WHERE w_id = w AND d_id = d
            AND o_id = (SELECT o_id FROM new_order WHERE w_id = w AND d_id = d ORDER BY o_id LIMIT 1)
        RETURNING o_id, no_c_id, no_amount INTO o, c, amount;
        CONTINUE WHEN NOT FOUND;
        UPDATE orders SET o_carrier_id = carrier WHERE w_id = w AND d_id = d AND o_id = o;
        UPDATE order_line SET ol_delivery_d = now() WHERE w_id = w AND d_id = d AND o_id = o;
        UPDATE customer SET c_balance = c_balance + amount, c_delivery_cnt = c_delivery_cnt + 1
        WHERE w_id = w AND d_id = d AND c_id = c;
        delivered[d] := o;
    END LOOP;
    RETURN delivered;
END $$;

CREATE FUNCTION stock_level(w int, d int, threshold int) RETURNS bigint STABLE LANGUAGE plpgsql AS $$
DECLARE
    o int := (SELECT d_next_o_id FROM district WHERE w_id = w AND d_id = d);
    items int[] := ARRAY(SELECT ol_i_id FROM order_line WHERE w_id = w AND d_id = d AND o_id >= o - 20 AND o_id < o);
BEGIN
    RETURN (SELECT count(*) FROM stock WHERE w_id = w AND i_id = ANY (items) AND s_quantity < threshold);
END $$;

-- Sums that the consistency conditions imply. They show that the procedures do all their writes.
CREATE VIEW equations (name, one, other) AS VALUES
    ('1', (SELECT sum(w_ytd) FROM warehouse), (SELECT sum(d_ytd) FROM district)),
    ('2', (SELECT sum(d_next_o_id - 1) FROM district), (SELECT count(*) FROM orders)),
    ('4', (SELECT sum(o_ol_cnt) FROM orders), (SELECT count(*) FROM order_line)),
    ('5', (SELECT count(*) - count(o_carrier_id) FROM orders), (SELECT count(*) FROM new_order)),
    ('8', (SELECT sum(w_ytd) FROM warehouse), (SELECT sum(h_amount) FROM history)),
    ('12', (SELECT sum(c_balance + c_ytd_payment) FROM customer),
        (SELECT sum(ol_amount) FROM order_line WHERE ol_delivery_d IS NOT NULL)),
    ('no_amount', (SELECT coalesce(sum(no_amount), 0) FROM new_order),
        (SELECT coalesce(sum(ol_amount), 0) FROM order_line WHERE ol_delivery_d IS NULL)),
    ('c_last_o_id', (SELECT sum(c_last_o_id) FROM customer),
        (SELECT sum(o_id) FROM (SELECT max(o_id) o_id FROM orders GROUP BY w_id, d_id, o_c_id) latest)),
    ('stock', (SELECT sum(s_ytd) FROM stock), (SELECT sum(ol_quantity) FROM order_line WHERE o_id > :customers));
