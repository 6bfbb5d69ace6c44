-- The tables and the population of TPC-C (clauses 1.3 and 4.3.3.1) for PostgreSQL. The columns and keys are those of
-- `accordd workload tpcc`, with its copied columns, amounts in cents and no foreign keys. An index stands for its table
-- customer_by_name. It needs the psql variables warehouses, customers and items.

CREATE FUNCTION uniform(low int, high int) RETURNS int RETURN low + floor(random() * (high - low + 1))::int;
-- PostgreSQL does not compress rows of these sizes, so the repetition gains it nothing.
CREATE FUNCTION string(shortest int, longest int) RETURNS text
    RETURN rpad('', uniform(shortest, longest), to_hex((random() * 1e18)::bigint));
CREATE FUNCTION brand() RETURNS text
    RETURN overlay(string(26, 50) PLACING CASE WHEN random() < 0.1 THEN 'ORIGINAL' ELSE '' END FROM uniform(1, 19));
CREATE FUNCTION zip() RETURNS text RETURN lpad(uniform(0, 9999)::text, 4, '0') || '11111';
CREATE FUNCTION syllable(digit int) RETURNS text IMMUTABLE
    RETURN ('{BAR,OUGHT,ABLE,PRI,PRES,ESE,ANTI,CALLY,ATION,EING}'::text[])[digit + 1];
CREATE FUNCTION last_name(number int) RETURNS text IMMUTABLE
    RETURN syllable(number / 100) || syllable(number / 10 % 10) || syllable(number % 10);

CREATE TABLE item AS
SELECT i_id, uniform(1, 10000) i_im_id, string(14, 24) i_name, uniform(100, 10000)::bigint i_price, brand() i_data
FROM generate_series(1, :items) i_id;

-- Free space in the pages lets updates leave the indexes alone.
CREATE TABLE warehouse WITH (fillfactor = 10) AS
SELECT w_id, string(6, 10) w_name, string(10, 20) w_street_1, string(10, 20) w_street_2, string(10, 20) w_city,
    string(2, 2) w_state, zip() w_zip, uniform(0, 2000) w_tax, 10000::bigint * :customers w_ytd
FROM generate_series(1, :warehouses) w_id;

CREATE TABLE district WITH (fillfactor = 10) AS
SELECT w_id, d_id, string(6, 10) d_name, string(10, 20) d_street_1, string(10, 20) d_street_2, string(10, 20) d_city,
    string(2, 2) d_state, zip() d_zip, uniform(0, 2000) d_tax, 1000::bigint * :customers d_ytd, :customers + 1 d_next_o_id
FROM (SELECT w_id, generate_series(1, 10) d_id FROM warehouse) keys;

CREATE TABLE stock WITH (fillfactor = 90) AS
SELECT w_id, i_id, uniform(10, 100) s_quantity, 0 s_ytd, 0 s_order_cnt, 0 s_remote_cnt, brand() s_data,
    array_fill(string(24, 24), '{10}') s_dist
FROM (SELECT w_id, generate_series(1, :items) i_id FROM warehouse) keys;

CREATE TABLE orders WITH (fillfactor = 90) AS
SELECT w_id, d_id, o_id, c_id o_c_id, now() o_entry_d,
    CASE WHEN o_id <= :customers * 7 / 10 THEN uniform(1, 10) END o_carrier_id, uniform(5, 15) o_ol_cnt, true o_all_local
FROM (SELECT w_id, d_id, c_id, row_number() OVER (PARTITION BY w_id, d_id ORDER BY random())::int o_id
    FROM district, generate_series(1, :customers) c_id) keys;

CREATE TABLE customer WITH (fillfactor = 85) AS
SELECT w_id, d_id, c_id, string(8, 16) COLLATE "C" c_first, 'OE' c_middle,
    last_name(CASE WHEN c_id <= :customers / 3 THEN c_id - 1
        ELSE ((uniform(0, 255) | uniform(0, :customers / 3 - 1)) + 101) % (:customers / 3) END) COLLATE "C" c_last,
    string(10, 20) c_street_1, string(10, 20) c_street_2, string(10, 20) c_city, string(2, 2) c_state, zip() c_zip,
    string(16, 16) c_phone, now() c_since, CASE WHEN random() < 0.1 THEN 'BC' ELSE 'GC' END c_credit,
    5000000::bigint c_credit_lim, uniform(0, 5000) c_discount, -1000::bigint c_balance, 1000::bigint c_ytd_payment,
    1 c_payment_cnt, 0 c_delivery_cnt, string(300, 500) c_data, o_id c_last_o_id
FROM (SELECT w_id, d_id, o_c_id c_id, o_id FROM orders ORDER BY 1, 2, 3) keys;

CREATE TABLE history AS
SELECT w_id, d_id, w_id h_c_w_id, d_id h_c_d_id, c_id h_c_id, now() h_date, 1000::bigint h_amount, string(12, 24) h_data
FROM customer;
ALTER TABLE history ADD h_id bigint GENERATED ALWAYS AS IDENTITY;

CREATE TABLE order_line WITH (fillfactor = 80) AS
SELECT w_id, d_id, o_id, ol_number, uniform(1, :items) ol_i_id, w_id ol_supply_w_id,
    CASE WHEN o_carrier_id IS NOT NULL THEN o_entry_d END ol_delivery_d, 5 ol_quantity,
    CASE WHEN o_carrier_id IS NULL THEN uniform(1, 999999) ELSE 0 END::bigint ol_amount, string(24, 24) ol_dist_info
FROM orders, generate_series(1, o_ol_cnt) ol_number;

CREATE TABLE new_order AS
SELECT w_id, d_id, o_id, o_c_id no_c_id, o_ol_cnt no_ol_cnt, sum(ol_amount)::bigint no_amount
FROM orders JOIN order_line USING (w_id, d_id, o_id) WHERE o_carrier_id IS NULL AND ol_delivery_d IS NULL
GROUP BY 1, 2, 3, 4, 5 ORDER BY 1, 2, 3;

ALTER TABLE item ADD PRIMARY KEY (i_id);
ALTER TABLE warehouse ADD PRIMARY KEY (w_id);
ALTER TABLE district ADD PRIMARY KEY (w_id, d_id);
ALTER TABLE stock ADD PRIMARY KEY (w_id, i_id);
ALTER TABLE customer ADD PRIMARY KEY (w_id, d_id, c_id);
ALTER TABLE history ADD PRIMARY KEY (w_id, d_id, h_id);
ALTER TABLE orders ADD PRIMARY KEY (w_id, d_id, o_id);
ALTER TABLE new_order ADD PRIMARY KEY (w_id, d_id, o_id);
ALTER TABLE order_line ADD PRIMARY KEY (w_id, d_id, o_id, ol_number);
CREATE INDEX ON customer (w_id, d_id, c_last, c_first, c_id);
VACUUM ANALYZE;
